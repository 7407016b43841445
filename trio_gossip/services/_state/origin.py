"""The identity of an installation, which all of its stores share."""

from __future__ import annotations

from typing import Final, NamedTuple

from trio_gossip.services._state.records import RANDOM_BITS

_TENTATIVE: Final = 1 << 62


class Origin(NamedTuple):
    """An installation. Of two origins, the lower prevails.

    Attributes:
        is_tentative: Whether its members hold nothing of their own, or have given it up.
        drawn_ms: The wall time at which it was drawn.
        salt: A random number.
        is_upgrade: Whether it was drawn for a file that had data already.
    """

    is_tentative: bool
    drawn_ms: int
    salt: int
    is_upgrade: bool

    @property
    def firm(self) -> Origin:
        """Return the same origin, but not tentative."""
        return self._replace(is_tentative=False)


def encode_origin(origin: Origin | None) -> int:
    """Return the number that stands for an origin in messages and files."""
    if origin is None:
        return 0
    is_tentative, drawn_ms, salt, is_upgrade = origin
    return (
        is_tentative * _TENTATIVE | (drawn_ms << RANDOM_BITS) % _TENTATIVE | salt << 1 | is_upgrade
    )


def decode_origin(number: int) -> Origin | None:
    """Return the origin that a number stands for."""
    drawn_ms, rest = divmod(number % _TENTATIVE, 1 << RANDOM_BITS)
    return Origin(number >= _TENTATIVE, drawn_ms, rest >> 1, bool(rest & 1)) if number else None
