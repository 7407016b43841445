"""The text of an environment variable, without what files, shells and templates leave in it."""

from __future__ import annotations

import os
import re
from typing import Final

QUOTED: Final = r"""(?:"[^"]*"|'[^']*')"""

PLACEHOLDER: Final = re.compile(
    r"\$\{[A-Za-z_][^{}]*\}|\$\([A-Za-z_][^()]*\)|\$[A-Z_][A-Z0-9_]+\b|^\$[a-z_]+$"
    r"|%[A-Z_][A-Z0-9_]{2,}%|\{\{[^{}]+\}\}|<no value>"
)
"""What a shell, Compose, Kubernetes, cmd.exe or a template should have replaced."""

WHOLE_PLACEHOLDER: Final = re.compile(
    rf"""(?:^|(?<==))["']?(?:{PLACEHOLDER.pattern})["']?(?=$|[\s,;])"""
)
"""A placeholder that is a whole value. Free text, such as a secret, may contain one by chance."""

_COMMENT: Final = re.compile(r"^#\s|\s#(?!\d)")


def unquoted(text: str) -> str:
    """Remove one pair of quotes around the whole text, which ``docker --env-file`` leaves in."""
    return text[1:-1] if re.fullmatch(QUOTED, text) else text


def variable_text(name: str) -> str:
    """Return a variable without a byte-order mark and surrounding white space; "" if unset."""
    return os.environ.get(name, "").removeprefix("\ufeff").strip()


def check_filled_in(text: str, placeholder: re.Pattern[str] | None) -> None:
    """Raise ValueError if ``text`` has a placeholder. The message does not quote the text."""
    if placeholder is not None and placeholder.search(unquoted(text)):
        raise ValueError("the value has a placeholder, such as ${NAME}, that was not filled in")


def checked_variable(name: str, placeholder: re.Pattern[str] | None, *, has_hashes: bool) -> str:
    """Return :func:`variable_text`, unless it is clearly a mistake.

    Args:
        name: The variable.
        placeholder: Finds a placeholder in the value; None allows any.
        has_hashes: Whether a ``#`` outside of quotes can be part of the value.

    Raises:
        ValueError: The value has a placeholder or a comment. The message does not quote it.
    """
    text = variable_text(name)
    check_filled_in(text, placeholder)
    if not has_hashes and _COMMENT.search(re.sub(QUOTED, "x", text)):
        raise ValueError("the value has a comment; remove it, or put the whole value in quotes")
    return text
