"""The programs that the README shows."""

from __future__ import annotations

import re

from tests.project.files import ROOT

README = (ROOT / "README.md").read_text()


def blocks(heading: str, language: str) -> list[str]:
    """Return the code blocks of one section of the README."""
    section = README.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return re.findall(rf"```{language}\n(.+?)```", section, re.DOTALL)
