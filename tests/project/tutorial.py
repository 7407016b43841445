"""The programs and commands that the FastAPI tutorial shows."""

import re
from textwrap import indent

from tests.project.files import ROOT
from tests.project.pages import code_blocks

PAGE = (ROOT / "docs" / "start/tutorial_fastapi.md").read_text()


def blocks(step, language):
    section = re.split(r"\n## \d\. .+\n", PAGE)[step]
    return code_blocks(section, language)


def app_after(step):
    """Return ``app.py`` as it is at the end of a step."""
    text = "\n\n".join(blocks(each, "python")[0] for each in range(1, min(step, 3) + 1))
    if step >= 3:
        text = text.replace("        yield\n", indent(blocks(3, "python")[1] + "yield\n", " " * 8))
    return text
