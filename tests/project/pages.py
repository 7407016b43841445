"""Access to the manual's Markdown pages, and to the modules beside them."""

import re
import sys
from importlib import import_module
from textwrap import dedent
from types import ModuleType

from tests.project.files import ROOT

DOCS = ROOT / "docs"
CODE_BLOCK = re.compile(r"^ *```(?P<language>.*)\n(?P<body>(?:.*\n)*?) *```$", re.MULTILINE)


def code_blocks(text: str, language: str) -> list[str]:
    """Return the code of each block in a language, without the indentation of a list item."""
    blocks = CODE_BLOCK.finditer(text)
    return [dedent(block["body"]) for block in blocks if block["language"] == language]


def load(folder: str, name: str) -> ModuleType:
    """Import a module from the documentation directory, which is not a package."""
    sys.path.insert(0, str(DOCS / folder))
    try:
        return import_module(name)
    finally:
        sys.path.remove(str(DOCS / folder))
