"""A member's status: eight bytes that tell a peer whether it can rely on that member's state.

The status ends each table in a push/pull, is the response to a status request, and is sent in a
datagram.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final

import attrs

from trio_gossip.services._state.records import Scope

STATUS_BYTES: Final = 8
DIGEST_MASK: Final = 2**32 - 1

# The layout of a status, from the lowest bit up. It starts with one bit for each empty scope.
_PHASE_SHIFT: Final = 2
_PHASE_MASK: Final = 0b111
_LEAVING: Final = 1 << 5
_STORED: Final = 1 << 6
_UNREAD: Final = 1 << 7
_TICKS_SHIFT: Final = 8
_TICKS_MASK: Final = 2**24 - 1
_DIGEST_SHIFT: Final = 32

_TICK_HERTZ: Final = 10
"""Resolution of the age. The ticks count from 1, because 0 stands for no shared state."""


class CatchUpPhase(IntEnum):
    """How far a member is with fetching the state. The values are used on the wire."""

    UNKNOWN = 0
    """It has sent no status, as a bare engine does, or one with a phase that is not listed here."""
    SETTLED = 1
    """It knows of no state that it lacks."""
    JOINING = 2
    """It is a newcomer, which still looks for its cluster; see ``newcomer.py``."""
    FETCHING = 3
    """It is transferring state, or waits for a store to be read."""
    BEHIND = 4
    """It has heard of older state, and is looking for a member that holds it."""


@attrs.frozen
class PeerStatus:
    """What a member reports about its state.

    Attributes:
        empty: The scopes in which it has no records.
        phase: How far it is with fetching.
        is_leaving: Whether it has begun to drain, so that it is no place to leave keys at.
        is_stored: Whether it keeps the shared keys in a file.
        age: The seconds for which the shared state that it holds, or is fetching, has been in some
            running member. None if it has none. The age stops growing after 19 days.
        digest: The low 32 bits of the sum of both scopes' digests.
        is_unread: Whether it has a store that it has not read, and no peer has supplied the state.
    """

    empty: frozenset[Scope] = frozenset()
    phase: CatchUpPhase = CatchUpPhase.UNKNOWN
    is_leaving: bool = False
    is_stored: bool = False
    age: float | None = None
    digest: int = 0
    is_unread: bool = False


def encode_status(status: PeerStatus) -> bytes:
    ticks = 0 if status.age is None else min(int(status.age * _TICK_HERTZ) + 1, _TICKS_MASK)
    bits = sum(1 << scope for scope in status.empty)
    bits |= status.phase << _PHASE_SHIFT
    if status.is_leaving:
        bits |= _LEAVING
    if status.is_stored:
        bits |= _STORED
    if status.is_unread:
        bits |= _UNREAD
    bits |= ticks << _TICKS_SHIFT
    bits |= status.digest << _DIGEST_SHIFT
    return bits.to_bytes(STATUS_BYTES, "big")


def parse_status_untrusted(data: bytes) -> PeerStatus:
    """Decode a status. Anything else stands for a member that may have records in any scope."""
    bits = int.from_bytes(data, "big") if len(data) == STATUS_BYTES else 0
    empty = frozenset(scope for scope in Scope if bits & (1 << scope))
    phase = (bits >> _PHASE_SHIFT) & _PHASE_MASK
    if not CatchUpPhase.UNKNOWN < phase < len(CatchUpPhase):
        return PeerStatus(empty)  # without a known phase, the other bits have no known meaning
    ticks = (bits >> _TICKS_SHIFT) & _TICKS_MASK
    return PeerStatus(
        empty=empty,
        phase=CatchUpPhase(phase),
        is_leaving=bool(bits & _LEAVING),
        is_stored=bool(bits & _STORED),
        age=(ticks - 1) / _TICK_HERTZ if ticks else None,
        digest=bits >> _DIGEST_SHIFT,
        is_unread=bool(bits & _UNREAD),
    )
