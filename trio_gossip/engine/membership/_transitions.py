"""The member state machine: the effect of each kind of claim on each member state.

The rules are SWIM's precedence rules for incarnation numbers, with memberlist's separate state for
members that have left. They are written as a table, which the engine consults and the manual
prints.
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, Final

from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Alive, Dead

if TYPE_CHECKING:
    from trio_gossip.codec.messages import Claim
    from trio_gossip.engine.membership._table import Entry


class Verdict(Enum):
    """The effect of a claim. The values are the labels that the manual prints."""

    IGNORED = "ignored"
    OLD = "old news"
    WITNESSED = "only noted"
    JOINED = "joined"
    RENEWED = "noted"
    RECOVERED = "recovered"
    RETURNED = "alive again"
    SUSPECTED = "suspected"
    CONFIRMED = "confirmed"
    SUSPECTED_ANEW = "suspected anew"
    FAILED = "failed"
    LEFT = "left"


_V: Final = Verdict

VERDICTS: Final[dict[MemberState | None, dict[str, tuple[Verdict, Verdict]]]] = {
    None: {
        "alive": (_V.JOINED, _V.JOINED),
        "suspect": (_V.IGNORED, _V.IGNORED),
        "dead": (_V.IGNORED, _V.IGNORED),
        "goodbye": (_V.IGNORED, _V.IGNORED),
    },
    MemberState.ALIVE: {
        "alive": (_V.OLD, _V.RENEWED),
        "suspect": (_V.SUSPECTED, _V.SUSPECTED),
        "dead": (_V.FAILED, _V.FAILED),
        "goodbye": (_V.LEFT, _V.LEFT),
    },
    MemberState.SUSPECT: {
        "alive": (_V.OLD, _V.RECOVERED),
        "suspect": (_V.CONFIRMED, _V.SUSPECTED_ANEW),
        "dead": (_V.FAILED, _V.FAILED),
        "goodbye": (_V.LEFT, _V.LEFT),
    },
    MemberState.FAILED: {
        "alive": (_V.OLD, _V.RETURNED),
        "suspect": (_V.WITNESSED, _V.WITNESSED),
        "dead": (_V.WITNESSED, _V.WITNESSED),
        "goodbye": (_V.LEFT, _V.LEFT),
    },
    MemberState.LEFT: {
        "alive": (_V.OLD, _V.RETURNED),
        "suspect": (_V.WITNESSED, _V.WITNESSED),
        "dead": (_V.WITNESSED, _V.WITNESSED),
        "goodbye": (_V.WITNESSED, _V.WITNESSED),
    },
}
"""The verdicts by current state (None for an unknown member) and by kind of claim. Each pair has
the verdict at the known incarnation and the verdict above it. A claim below the known incarnation
is always stale.
"""


def verdict_on(claim: Claim, entry: Entry | None) -> Verdict:
    """Return the verdict on a claim about the member in ``entry``.

    An alive claim is compared with the highest incarnation seen (``proven``). An accusation is
    compared with the member's current incarnation.
    """
    if isinstance(claim, Dead):
        kind = "goodbye" if claim.is_goodbye else "dead"
    else:
        kind = "alive" if isinstance(claim, Alive) else "suspect"
    if entry is None:
        return VERDICTS[None][kind][0]
    known = entry.proven if kind == "alive" else entry.member.incarnation
    if claim.incarnation < known:
        return Verdict.OLD
    return VERDICTS[entry.member.state][kind][claim.incarnation > known]
