"""The description of one option, and the search for the option that a wrong name means."""

from __future__ import annotations

import difflib
from typing import TYPE_CHECKING, Any, Final

import attrs

from trio_gossip._bootstrap.options.values import boolean
from trio_gossip._util.variables import PLACEHOLDER, unquoted

if TYPE_CHECKING:
    import re
    from collections.abc import Callable, Iterable, Mapping

PREFIX: Final = "TRIO_GOSSIP_"
"""Prefix of environment variables: ``--leave-at-eof`` becomes ``TRIO_GOSSIP_LEAVE_AT_EOF``."""

_FOREIGN_NAMES: Final = {
    "tcptimeout": "stream_timeout",
    "retransmitfactor": "retransmit_mult",
}
"""The settings for names from memberlist and its users that look more like another setting. The
keys have no underscores, so that they serve both ``TCPTimeout`` and ``tcp_timeout``.
"""


def normalized(name: str) -> str:
    """Return a name in the spelling of a Python argument."""
    return name.strip().lower().replace("-", "_")


def translated(name: str) -> str:
    """Return the setting that another library's name stands for, or else the normalized name."""
    name = normalized(name)
    return _FOREIGN_NAMES.get(name.replace("_", ""), name)


def _one_value(text: str) -> list[str]:
    return [unquoted(text)]


def _default_parser(option: Option) -> Callable[[str], Any]:
    return boolean if option.is_flag else str


def _default_key(option: Option) -> str:
    return normalized(option.name)


@attrs.frozen
class Option:
    """An option of the agent, with its variable, its entry in a file, and a program's argument.

    Attributes:
        name: The name on the command line and in a file, without dashes in front.
        metavar: The form of the value; empty for a flag.
        help: The description in ``--help`` and in the manual.
        parse: Converts text to the value. A repeatable option's value is a list or a dict.
        key: The argument or setting of ``open_member`` that receives the value.
        is_repeatable: Whether several values are merged.
        advice_if_repeated: The remedy in the warning about a second value on the command line.
            Without one, the last value overrides the others silently.
        split: Divides the text of the variable into the values that the option would be given.
        placeholder: Finds a placeholder that was not filled in; None if any text is valid.
        has_hashes: Whether a ``#`` in the variable can be part of the value, and not a comment.
        has_literal_table: Whether the entries of a table in a file are used without parsing.
        is_for_programs: Whether ``env=True`` reads the option.
        is_secret: Whether only the variable exists, which is withheld from the agent's hooks.
        guesses: Other names that people try. They are not accepted, but lead to a hint.
    """

    name: str
    metavar: str
    help: str
    parse: Callable[[str], Any] = attrs.Factory(_default_parser, takes_self=True)
    key: str = attrs.Factory(_default_key, takes_self=True)
    is_repeatable: bool = False
    advice_if_repeated: str = ""
    split: Callable[[str], list[str]] = _one_value
    placeholder: re.Pattern[str] | None = PLACEHOLDER
    has_hashes: bool = False
    has_literal_table: bool = False
    is_for_programs: bool = True
    is_secret: bool = False
    guesses: str = ""

    @property
    def is_flag(self) -> bool:
        """Return whether the option takes no value on the command line."""
        return not self.metavar

    @property
    def variable(self) -> str:
        """Return the name of the environment variable."""
        return PREFIX + normalized(self.name).upper()

    def merge(self, values: Iterable[Any]) -> Any:
        """Combine the values of a repeatable option, or return the only value of another one."""
        parts = list(values)
        first = parts[0]
        if not self.is_repeatable:
            return first
        if first.__class__ is dict:
            return {name: value for part in parts for name, value in part.items()}
        return [item for part in parts for item in part]


def spellings(options: Iterable[Option], spell: Callable[[Option], str]) -> dict[str, str]:
    """Map each name under which people look for an option to the spelling that is accepted."""
    options = tuple(options)
    guesses = {
        word: spell(option) for option in options for word in (option.key, *option.guesses.split())
    }
    names = {normalized(option.name): spell(option) for option in options}
    return guesses | names  # an option's own name overrides the same word as another's guess


def nearest(wrong: str, known: Mapping[str, str]) -> str | None:
    """Return the nearest of :func:`spellings`, or None if none is near."""
    near = difflib.get_close_matches(translated(wrong), known, 1)
    return known[near[0]] if near else None


def hint(wrong: str, known: Mapping[str, str]) -> str:
    """Return the end of an error message that suggests the nearest of :func:`spellings`, if any."""
    spelling = nearest(wrong, known)
    return "" if spelling is None else f"; did you mean {spelling}?"
