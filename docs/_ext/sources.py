"""Keeping the pages readable as files in the repository. Does not import Sphinx.

A guide writes its numbers out, and ``numbers.toml`` ties each to the code. A page links to a file
with a plain relative link, which becomes a download in the HTML manual.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Container

from bounds import ROOT, bound

NUMBERS = tomllib.loads((ROOT / "docs" / "numbers.toml").read_text(encoding="utf-8"))
FILE_LINK = re.compile(r"(`[^`<]+<([\w./-]+)>`)__")


def find_missing_phrases(page: str, text: str) -> list[str]:
    """Return the phrases of ``numbers.toml`` that a page lacks, with the values of the code."""
    words = " ".join(text.split())
    phrases = [re.sub(r"\{([\w.]+)\}(B?)", _fill, each) for each in NUMBERS.get(page, ())]
    return [phrase for phrase in phrases if phrase not in words]


def find_stale_keys(pages: Container[str]) -> list[str]:
    """Return the keys of ``numbers.toml`` that name none of the pages, and so check nothing."""
    return [key for key in NUMBERS if key not in pages]


def _fill(field: re.Match[str]) -> str:
    """Return a field's value. Only bytes are abbreviated, as in ``64 KiB``."""
    value = bound(field[1])[1].removesuffix(".0") + field[2]
    return re.sub(r"(\d+) Ki$", lambda count: f"{int(count[1]) * 1024:,}", value)


def link_downloads(text: str) -> str:
    """Turn the links to files into downloads, so that Sphinx copies and checks the files."""
    return FILE_LINK.sub(r":download:\1", text)
