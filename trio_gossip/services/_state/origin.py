"""The identity of an installation, which all of its stores share."""

from __future__ import annotations

from typing import Final, NamedTuple

from trio_gossip.services._state.records import RANDOM_BITS

_TENTATIVE: Final = 1 << 62
"""The bit of a tentative origin. It is the highest, so the numbers sort like the origins."""


class Origin(NamedTuple):
    """An installation. Of two origins, the lower prevails.

    Attributes:
        is_tentative: Whether its members hold nothing of their own, or have given it up.
        drawn_ms: The wall time at which it was drawn.
        is_upgrade: Whether it was drawn for a file that had data already.
    """

    is_tentative: bool
    drawn_ms: int
    salt: int
    is_upgrade: bool

    @property
    def firm(self) -> Origin:
        return self._replace(is_tentative=False)


def encode_origin(origin: Origin | None) -> int:
    """Return the number that stands for an origin in messages and files, or 0 for None.

    From the highest bit down, it has the fields of :class:`Origin` in 1, 42, 19 and 1 bits.
    """
    if origin is None:
        return 0
    number = (origin.drawn_ms << RANDOM_BITS) % _TENTATIVE
    number |= origin.salt << 1
    if origin.is_upgrade:
        number |= 1
    if origin.is_tentative:
        number |= _TENTATIVE
    return number


def decode_origin(number: int) -> Origin | None:
    if not number:
        return None
    drawn_ms, low_bits = divmod(number % _TENTATIVE, 1 << RANDOM_BITS)
    return Origin(
        is_tentative=number >= _TENTATIVE,
        drawn_ms=drawn_ms,
        salt=low_bits >> 1,
        is_upgrade=bool(low_bits & 1),
    )
