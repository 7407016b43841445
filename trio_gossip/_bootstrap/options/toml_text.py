"""What has to be read from the text of a TOML file, because ``tomllib`` does not provide it."""

from __future__ import annotations

import re
from typing import Final

KEY_DOTS_MAX: Final = 200
"""Maximum number of dots in a key. The memory that ``tomllib`` takes grows with its square."""

_BASIC_STRING: Final = r'"(?:\\.|[^"\\\n])*+"'
_STRING: Final = rf"{_BASIC_STRING}|'[^'\n]*+'"
_ENDLESS_KEY: Final = re.compile(
    rf"(?:\.[ \t]*+(?:[\w-]++|{_STRING})[ \t]*+){{{KEY_DOTS_MAX + 1}}}"
)
_TOKEN: Final = re.compile(
    # Strings and comments are matched whole, so that an equals sign within them is passed over.
    r'"""(?:\\.|[^\\])*?"{3,5}'
    r"|'''.*?'{3,5}"
    rf"|{_STRING}"
    r"|#[^\n]*"
    # A space may stand between a date and its time.
    r"|=[ \t]*+(?P<bare>(?:[-+\d]|inf|nan)[-+:.\w]*(?: \d[-+:.\w]*)?)",
    re.DOTALL,
)


def has_endless_key(text: str) -> bool:
    """Return whether a text has a run of more than ``KEY_DOTS_MAX`` names with dots between."""
    return _ENDLESS_KEY.search(text) is not None


def with_values_quoted(text: str) -> str:
    """Put quotes around each number, date and time that follows an equals sign in valid TOML.

    A parser then keeps their spelling, so the version 1.10 does not become the version 1.1.
    """
    return _TOKEN.sub(lambda token: f'= "{token["bare"]}"' if token["bare"] else token[0], text)
