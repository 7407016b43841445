"""Splitting of lists.

Commas, semicolons and white space separate the items of every list.
"""

from __future__ import annotations

import re
from typing import Final

from trio_gossip._util.variables import QUOTED, unquoted

_NEXT_PAIR: Final = r"""[\s,;]+(?=["']?[\w./-]+\s*=)"""
_PAIR: Final = re.compile(
    rf"({QUOTED}|[^=]*=(?:{QUOTED}|[^=]*?=*|.*)|.+)(?:{_NEXT_PAIR}|\Z)", re.DOTALL
)
_WORD: Final = re.compile(rf"(?:(?<![^\s=,;]){QUOTED}|\S)+")


def split_items(text: str) -> list[str]:
    """Split a list whose items contain no separators. Brackets and quotes are dropped."""
    return re.findall(r"""[^\s,;\[\]"']+""", text)


def split_lines(text: str) -> list[str]:
    """Split a list whose items may contain anything but a line break."""
    return [unquoted(line) for line in map(str.strip, unquoted(text).split("\n")) if line]


def split_words(text: str) -> list[str]:
    """Split a list, which may be in brackets, at white space that is not in quotes."""
    text = unquoted(text)
    if text.startswith("[") and text.endswith("]"):
        text = text[1:-1]
    return [word for each in _WORD.findall(text) if (word := each.rstrip(",;"))]


def split_pairs(text: str) -> list[str]:
    """Split ``a=1,b=2`` at each separator that is followed by a name and an equals sign.

    ``a=1,2`` is therefore one pair. So is ``a="1,b=2"``, and so is ``dn=cn=x,dc=y``: a value with
    a pair inside extends to the end of the text.
    """
    return [unquoted(each) for each in _PAIR.findall(text)] or [text]
