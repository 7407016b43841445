"""The check of the numbers on the pages. Does not import Sphinx.

A page writes its numbers out, and ``numbers.toml`` ties each to the code.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Container

from bounds import ROOT, bound

NUMBERS = tomllib.loads((ROOT / "docs" / "numbers.toml").read_text(encoding="utf-8"))


def plain_words(text: str) -> str:
    """Return Markdown as one line, without the targets of links and the borders of tables."""
    text = re.sub(r"\[([^\[\]]+)\]\([^)]+\)", r"\1", text)
    return " ".join(word for word in text.split() if word != "|")


def find_missing_phrases(page: str, text: str) -> list[str]:
    """Return the phrases of ``numbers.toml`` that a page lacks, with the values of the code."""
    words = plain_words(text)
    phrases = [re.sub(r"\{([\w.]+)\}(B?)", _fill, each) for each in NUMBERS.get(page, ())]
    return [phrase for phrase in phrases if phrase not in words]


def find_stale_keys(pages: Container[str]) -> list[str]:
    """Return the keys of ``numbers.toml`` that name none of the pages, and so check nothing."""
    return [key for key in NUMBERS if key not in pages]


def _fill(field: re.Match[str]) -> str:
    """Return a field's value. Only bytes are abbreviated, as in ``64 KiB``."""
    value = bound(field[1]).removesuffix(".0") + field[2]
    return re.sub(r"(\d+) Ki$", lambda count: f"{int(count[1]) * 1024:,}", value)
