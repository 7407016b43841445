"""The programs and commands that the FastAPI tutorial shows."""

import re
from textwrap import dedent, indent

from tests.project.files import ROOT

PAGE = (ROOT / "docs" / "start/tutorial_fastapi.rst").read_text()


def blocks(step, language):
    section = re.split(r"\n\d\. .+\n-+\n", PAGE)[step]
    found = re.findall(rf"code-block:: {language}\n\n((?:   .*\n|\n)+)", section)
    return [dedent(each).strip() + "\n" for each in found]


def app_after(step):
    """Return ``app.py`` as it is at the end of a step."""
    text = "\n\n".join(blocks(each, "python")[0] for each in range(1, min(step, 3) + 1))
    if step >= 3:
        text = text.replace("        yield\n", indent(blocks(3, "python")[1] + "yield\n", " " * 8))
    return text
