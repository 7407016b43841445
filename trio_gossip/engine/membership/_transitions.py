"""What each claim does to each state of a member, as a table: the engine reads it, and the docs
print it.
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
    """What becomes of a claim, in the words of the page."""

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
"""By what is held of the member, None for a stranger, and by what is claimed: the verdict at the
known incarnation, and above it. Below it a claim about a known member is old news."""


def verdict_on(claim: Claim, entry: Entry | None) -> Verdict:
    """What the table says of a claim about the member of a row.

    An alive claim is measured by all that was proven, an accusation by what is believed.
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
