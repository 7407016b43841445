"""Booleans that are given as text, as they are when a program passes on a variable."""

from __future__ import annotations

from typing import Final

from trio_gossip._model.errors import ConfigError
from trio_gossip._util.quoting import quoted

_WORDS: Final = {
    **dict.fromkeys(("true", "t", "yes", "y", "on", "1"), True),
    **dict.fromkeys(("false", "f", "no", "n", "off", "0", ""), False),
}


def meaning_of(text: str) -> bool | None:
    """Return the boolean that ``text`` spells, or None if it spells none."""
    return _WORDS.get(text.strip("\"' \t\r\n").lower())


def as_boolean(name: str, value: object) -> bool:
    """Return the meaning of an argument, or raise ConfigError. To Python, ``"false"`` is true."""
    if value is False or value is True:  # a fast path: each RPC has two such arguments
        return value
    if value is None or isinstance(value, int):
        return bool(value)
    if not isinstance(value, str):
        raise ConfigError(f"{name} must be True or False, not a {type(value).__name__}")
    if (meaning := meaning_of(value)) is None:
        raise ConfigError(f"{name} ({quoted(value)}) must be True or False")
    return meaning
