"""The warnings of ``keys remove`` about keys that still admit to the cluster.

They end the text in the row of the member that was asked, because commands reject any other
kind of row.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Final

_OTHER_KEYS: Final = "other keys still admit to the cluster: "
"""Commands recognize the warning by these words, so they must not change."""

UNKNOWN_KEY_WARNING: Final = (
    "this member knew no key with that ID; check the ID, unless you are repeating a removal"
)
"""For a removal while some members cannot be asked. Commands recognize it by its whole text."""


def grace_warning(seconds: float) -> str:
    """Say until when a removed key admits, given the rest of its grace period on this member."""
    advice = "to end that, repeat with --leaked"
    if seconds == 0.0:  # this member may have started without the key, unlike the others
        return f"the removed key does not admit here, but may on other members; {advice}"
    try:
        until = f"until {datetime.now(UTC) + timedelta(seconds=seconds):%Y-%m-%d %H:%M:%S} UTC"
    except OverflowError:  # a keyring's grace period may be infinite
        until = "indefinitely"
    return f"the removed key still admits to the cluster {until}; {advice}"


def other_keys_warning(key_ids: list[str]) -> str:
    """Name the keys that a mistyped ID of a leaked key may have meant."""
    advice = "if one of them has leaked, repeat 'keys remove --leaked' with its ID"
    return f"{_OTHER_KEYS}{' '.join(key_ids)}; {advice}"


def split_leak_warning(text: str) -> tuple[str, str]:
    """Return a row's text without its warning about other keys, and that warning, if any."""
    for first_words in (_OTHER_KEYS, UNKNOWN_KEY_WARNING):
        before, found, rest = text.partition(first_words)
        if found:
            return before.removesuffix("; "), found + rest
    return text, ""
