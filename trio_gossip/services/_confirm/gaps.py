"""The reasons for which writes are not confirmed, and what a call does about each.

Invariant: only the absence of all gaps confirms. Whatever is unknown is a gap.
"""

from __future__ import annotations

from enum import Enum, IntEnum, auto
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable


class Verdict(IntEnum):
    """What a call does next. Among several gaps, the highest verdict prevails."""

    CONFIRMED = auto()
    WAIT = auto()
    """An event tells when the gap closes."""
    ASK_AGAIN = auto()
    """Only a further request shows whether the gap has closed."""
    GIVE_UP = auto()
    """Waiting would only delay the error."""


class Reason(Enum):
    """The kind of a gap."""

    # Of a peer.
    UNASKED = auto()
    SILENT = auto()
    UNREACHABLE = auto()
    FETCHING = auto()
    OTHER_ROSTER = auto()
    CONTRADICTS = auto()
    REFUSES = auto()
    FULL = auto()
    AHEAD = auto()
    UNSYNCED = auto()
    NO_STORE = auto()
    # Of this member.
    NOT_READY = auto()
    NEW_QUORUM = auto()
    MINORITY = auto()
    OUTNUMBERED = auto()
    OUTVOTED = auto()
    LEFT = auto()
    STRANDED = auto()
    SAVING = auto()
    UNSAVED = auto()
    CROWDED = auto()


class _Rule(NamedTuple):
    verdict: Verdict
    phrase: str


_RULES: Final = {
    Reason.UNASKED: _Rule(Verdict.ASK_AGAIN, "has not been asked yet"),
    Reason.SILENT: _Rule(Verdict.WAIT, "has not responded"),
    Reason.UNREACHABLE: _Rule(Verdict.WAIT, "could not be asked"),
    Reason.FETCHING: _Rule(Verdict.WAIT, "is still fetching the expiring keys"),
    Reason.OTHER_ROSTER: _Rule(Verdict.ASK_AGAIN, "lists other members than this one does"),
    Reason.CONTRADICTS: _Rule(Verdict.WAIT, "has a wrong record of one of this member's own keys"),
    Reason.REFUSES: _Rule(Verdict.GIVE_UP, "refuses a key: its state is full, or a clock is wrong"),
    Reason.FULL: _Rule(Verdict.GIVE_UP, "has no room for expiring keys"),
    Reason.AHEAD: _Rule(Verdict.GIVE_UP, "sees a new key as expired"),
    Reason.UNSYNCED: _Rule(Verdict.WAIT, "has not saved them"),
    Reason.NO_STORE: _Rule(Verdict.WAIT, "has no store, and too few listed hosts with one are up"),
    Reason.NOT_READY: _Rule(Verdict.WAIT, "is not ready"),
    Reason.NEW_QUORUM: _Rule(Verdict.ASK_AGAIN, "has only just got its quorum"),
    Reason.MINORITY: _Rule(Verdict.WAIT, "lists live members on too few hosts of its quorum"),
    Reason.OUTNUMBERED: _Rule(Verdict.WAIT, "reaches under half of the hosts, and has no store"),
    Reason.OUTVOTED: _Rule(Verdict.GIVE_UP, "is not ready"),
    Reason.LEFT: _Rule(Verdict.GIVE_UP, "has left"),
    Reason.STRANDED: _Rule(Verdict.GIVE_UP, "has reached none of its seeds, and has no store"),
    Reason.SAVING: _Rule(Verdict.WAIT, "has not saved them"),
    Reason.UNSAVED: _Rule(Verdict.GIVE_UP, "has not saved them"),
    Reason.CROWDED: _Rule(Verdict.GIVE_UP, "has too many calls of confirm waiting"),
}


class Gap(NamedTuple):
    """A reason why one member keeps a call from returning."""

    member: str
    reason: Reason
    detail: str = ""

    @property
    def verdict(self) -> Verdict:
        """Return what a call does if this is its only gap."""
        return _RULES[self.reason].verdict

    @property
    def phrase(self) -> str:
        """Return the words that follow the member's name in an error."""
        phrase = _RULES[self.reason].phrase
        return f"{phrase}: {self.detail}" if self.detail else phrase


def decide(gaps: Iterable[Gap]) -> Verdict:
    """Return what a call with these gaps does next."""
    return max((gap.verdict for gap in gaps), default=Verdict.CONFIRMED)


def explain(gaps: Iterable[Gap]) -> dict[str, str]:
    """Return a phrase for each member: that of its gravest gap, and among equals of the first."""
    phrases: dict[str, str] = {}
    for gap in sorted(gaps, key=lambda gap: gap.verdict, reverse=True):
        phrases.setdefault(gap.member, gap.phrase)
    return phrases
