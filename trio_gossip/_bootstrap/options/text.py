"""Splitting of lists.

Commas, semicolons and white space separate the items of every list.
"""

from __future__ import annotations

import re
from typing import Final

from trio_gossip._util.variables import QUOTED, unquoted

_NEXT_PAIR: Final = r"""[\s,;]+(?=["']?[\w./-]+\s*=)"""
"""Separators that are followed by a name and an equals sign, and so begin another pair."""

_PAIR: Final = re.compile(
    "("
    rf"{QUOTED}"  # a whole pair in quotes,
    r"|[^=]*=(?:"  # or a name and an equals sign, followed by
    rf"{QUOTED}"  # a value in quotes,
    r"|[^=]*?=*"  # a value with no equals sign but base64's padding,
    r"|.*)"  # or else all the rest;
    r"|.+"  # or text that is no pair, which the caller reports
    rf")(?:{_NEXT_PAIR}|\Z)",
    re.DOTALL,
)

_WORD: Final = re.compile(rf"(?:(?<![^\s=,;]){QUOTED}|\S)+")
"""Text up to white space that is not in quotes.

A quote opens only at the start, or after a separator or an equals sign. So the apostrophe in
``it's`` is an ordinary character.
"""


def split_items(text: str) -> list[str]:
    """Split a list whose items contain no separators. Brackets and quotes are dropped."""
    return re.findall(r"""[^\s,;\[\]"']+""", text)


def split_lines(text: str) -> list[str]:
    """Split a list whose items may contain anything but a line break."""
    lines = [line.strip() for line in unquoted(text).split("\n")]
    return [unquoted(line) for line in lines if line]


def split_words(text: str) -> list[str]:
    """Split a list, which may be in brackets, at white space that is not in quotes."""
    text = unquoted(text)
    if text.startswith("[") and text.endswith("]"):
        text = text[1:-1]
    words = [word.rstrip(",;") for word in _WORD.findall(text)]
    return [word for word in words if word]


def split_pairs(text: str) -> list[str]:
    """Split ``a=1,b=2`` at each separator that is followed by a name and an equals sign.

    ``a=1,2`` is therefore one pair. So is ``a="1,b=2"``, and so is ``dn=cn=x,dc=y``: a value with
    a pair inside extends to the end of the text.
    """
    pairs = _PAIR.findall(text)
    if not pairs:
        return [text]  # an empty text, which the caller reports
    return [unquoted(pair) for pair in pairs]
