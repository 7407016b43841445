"""The programs that the README shows."""

from __future__ import annotations

import re

from tests.project.files import ROOT

README = (ROOT / "README.md").read_text()


def blocks(heading: str, language: str) -> list[str]:
    """Return the code blocks of one section of the README."""
    section = README.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return re.findall(rf"```{language}\n(.+?)```", section, re.DOTALL)


def fixed_test() -> str:
    """Return the README's failing test, with the correction that the text below it gives."""
    (test,) = blocks("Test with it", "python")
    condition = re.search(r"Put the `append` under\s`(.+?)`", README)[1]
    return re.sub(r"(?m)^( +)(\S+\.append\(.+)", rf"\1{condition}\n\1    \2", test)
