"""Dissemination tracking: when each member was suspected, declared failed, and known to be gone.

The inputs are the ground truth (which processes are running) and beliefs, which are parsed from the
text of events. A *belief* is the state in which one member sees another.
"""

from __future__ import annotations

import re
from enum import IntEnum
from typing import TYPE_CHECKING, Final, NamedTuple

import attrs

if TYPE_CHECKING:
    from collections.abc import Container


class BeliefState(IntEnum):
    """One member's belief about another. The page's scripts depend on these numbers."""

    UNKNOWN = 0
    """The member was never seen, or has been reaped."""
    ALIVE = 1
    SUSPECT = 2
    FAILED = 3
    LEFT = 4


STATE_OF_EVENT: Final = {
    "MemberJoined": BeliefState.ALIVE,
    "MemberSuspected": BeliefState.SUSPECT,
    "MemberRecovered": BeliefState.ALIVE,
    "MemberFailed": BeliefState.FAILED,
    "MemberLeft": BeliefState.LEFT,
    "MemberReaped": BeliefState.UNKNOWN,
}
"""The belief that results from each event, by the event's class name."""

_INCARNATION: Final = re.compile(r" incarnation=(\d+) ([a-z_]+)(?: accusers=(.*))?", re.DOTALL)


class Belief(NamedTuple):
    """A change in one member's belief about another."""

    subject: str
    state: BeliefState
    incarnation: int
    reason: str
    accusers: str
    """Comma-separated names, as in the trace, or "" if there are no accusers."""


def read_belief(text: str, known: Container[str]) -> Belief | None:
    """Parse the output of :func:`trio_gossip.testing.trace.event_text`.

    A name may contain spaces, and even text that looks like the rest of the line. The first parse
    that yields a name in ``known`` is used.

    Returns:
        The belief, or None for events that change no belief: messages, conflicts and updates.
    """
    kind, _, rest = text.partition(" ")
    state = STATE_OF_EVENT.get(kind)
    if state is None:
        return None
    start = rest.find(" incarnation=")
    while start >= 0:
        match = _INCARNATION.fullmatch(rest, start)
        if match is not None and rest[:start] in known:
            number, reason, accusers = match.groups()
            return Belief(rest[:start], state, int(number), reason, accusers or "")
        start = rest.find(" incarnation=", start + 1)
    return None


_ACCUSING: Final = (BeliefState.SUSPECT, BeliefState.FAILED, BeliefState.LEFT)
_GONE: Final = (BeliefState.FAILED, BeliefState.LEFT)

# Lookup tables indexed by state, because they are used for every belief of thousands of members.
_RIGHT_OF_RUNNING: Final = tuple(state is BeliefState.ALIVE for state in BeliefState)
_RIGHT_OF_ENDED: Final = tuple(
    state not in (BeliefState.ALIVE, BeliefState.SUSPECT) for state in BeliefState
)
_GONE_OF_RUNNING: Final = tuple(state in _GONE for state in BeliefState)
# A member that never saw the subject, or has reaped it, does not need to learn of its end.
_GONE_OF_ENDED: Final = tuple(
    state in _GONE or state is BeliefState.UNKNOWN for state in BeliefState
)


@attrs.define
class Rumour:
    """A true or false report that a member is gone, tracked until all members know the truth.

    Times are in virtual seconds, or None for things that did not happen.

    Attributes:
        subject: The member that the rumour is about.
        began: The time of the first accusation, or of the process's end if that came first.
        ended_at: The time at which the subject's process actually ended.
        suspected_at: The time of the first suspicion. ``suspected_by`` is the suspecting member.
        failed_at: The time of the first failure declaration. ``failed_by`` is the declaring member.
        left_at: The time at which a member first saw the subject as left.
        known_at: The time by which every other running member saw the subject as failed or left.
        refuted_at: The time by which all members saw the subject, which never stopped, as alive
            again.
        restarted_at: The time at which the subject restarted. Members that missed its end no longer
            need to learn of it.
        suspecting: The peak number of members that suspected the subject at the same time.
        curve: ``(time, suspecting, knowing, others)`` after each change: the numbers of members
            that suspect the subject, that see it as gone, and that are running besides it.
    """

    subject: str
    began: float
    ended_at: float | None = None
    suspected_at: float | None = None
    suspected_by: str = ""
    failed_at: float | None = None
    failed_by: str = ""
    left_at: float | None = None
    known_at: float | None = None
    refuted_at: float | None = None
    restarted_at: float | None = None
    suspecting: int = 0
    curve: list[tuple[float, int, int, int]] = attrs.Factory(list[tuple[float, int, int, int]])

    @property
    def is_false(self) -> bool:
        """Return whether the subject neither ended nor left."""
        return self.ended_at is None and self.left_at is None

    def record_first(self, time: float, observer: str, state: BeliefState) -> None:
        """Record the first member to see the subject in ``state``."""
        if state is BeliefState.SUSPECT and self.suspected_at is None:
            self.suspected_at = time
            self.suspected_by = observer
        elif state is BeliefState.FAILED and self.failed_at is None:
            self.failed_at = time
            self.failed_by = observer
        elif state is BeliefState.LEFT and self.left_at is None:
            self.left_at = time

    def draw(self, time: float, suspecting: int, knowing: int, others: int) -> None:
        """Add a point to the curve."""
        self.suspecting = max(self.suspecting, suspecting)
        self.curve.append((time, suspecting, knowing, others))


class Spread:
    """A tracker of every member's belief about every other member.

    Attributes:
        rumours: All rumours so far, in the order in which they started.
        right: The number of running members' beliefs that match the ground truth.
        suspicions: The number of times that a member started to suspect a running member.
        declarations: The number of times that a member declared a running member failed.
    """

    def __init__(self) -> None:
        self.rumours: list[Rumour] = []
        self.right = 0
        self.suspicions = 0
        self.declarations = 0
        self._index: dict[str, int] = {}
        self._up: list[bool] = []
        self._running = 0
        # Use one byte per belief, because thousands of members have millions of beliefs.
        self._views: list[bytearray] = []
        self._open: dict[int, Rumour] = {}
        self._last: dict[int, Rumour] = {}

    @property
    def possible(self) -> int:
        """Return the number of beliefs: one per running member and other member that ever ran."""
        return self._running * (len(self._up) - 1)

    @property
    def is_settled(self) -> bool:
        """Return whether every running member's beliefs are correct."""
        return self.right == self.possible

    @property
    def share(self) -> float:
        """Return the fraction of beliefs that are correct, from 0 to 1."""
        return self.right / self.possible if self.possible else 1.0

    def is_running(self, name: str) -> bool:
        """Return whether the member is running, that is, between :meth:`up` and :meth:`down`."""
        at = self._index.get(name)
        return at is not None and self._up[at]

    def view(self, observer: str, subject: str) -> BeliefState:
        """Return the state in which ``observer`` sees ``subject``."""
        return BeliefState(self._views[self._index[observer]][self._index[subject]])

    def up(self, time: float, name: str) -> None:
        """Record that a process started or restarted, with an empty view."""
        at = self._index.get(name)
        if at is None:
            at = self._add(name)
        elif self._up[at]:
            return
        self._recount(at, -1)
        self._up[at] = True
        self._running += 1
        self._views[at] = bytearray(len(self._up))
        self._recount(at, 1)
        before = self._last.get(at)
        if before is not None and before.ended_at is not None:
            before.restarted_at = time
            self._open.pop(at, None)
        self._refresh_rumours(time)

    def down(self, time: float, name: str) -> None:
        """Record that a process ended, for whatever reason. Its beliefs no longer count."""
        if not self.is_running(name):
            return
        at = self._index[name]
        self._recount(at, -1)
        self._up[at] = False
        self._running -= 1
        self._recount(at, 1)
        rumour = (
            self._open.get(at) or self._completed_leave(at) or self._start_rumour(time, at, name)
        )
        rumour.ended_at = time
        self._refresh_rumours(time)

    def believe(self, time: float, observer: str, subject: str, state: BeliefState) -> None:
        """Record a running member's new belief about another. Beliefs about itself are ignored."""
        if observer == subject or not self.is_running(observer) or subject not in self._index:
            return
        row = self._views[self._index[observer]]
        at = self._index[subject]
        before = row[at]
        row[at] = state
        runs = self._up[at]
        right = _RIGHT_OF_RUNNING if runs else _RIGHT_OF_ENDED
        self.right += right[state] - right[before]
        if runs and state != before:
            if state is BeliefState.SUSPECT:
                self.suspicions += 1
            elif state is BeliefState.FAILED:
                self.declarations += 1
        rumour = self._open.get(at)
        if rumour is None:
            if state not in _ACCUSING:
                return  # Only a suspicion, a failure or a leave starts a rumour.
            if not runs and state in _GONE:
                return  # The rumour of the subject's end is closed, and this belief agrees with it.
            rumour = self._start_rumour(time, at, subject)
            self._count(time, at, rumour)
        else:
            # Adjust the last point of the curve, instead of counting all members' beliefs again.
            _, suspecting, knowing, others = rumour.curve[-1]
            if before == BeliefState.SUSPECT:
                suspecting -= 1
            if state is BeliefState.SUSPECT:
                suspecting += 1
            gone = _GONE_OF_RUNNING if runs else _GONE_OF_ENDED
            knowing += gone[state] - gone[before]
            rumour.draw(time, suspecting, knowing, others)
        rumour.record_first(time, observer, state)
        self._close_if_resolved(at, rumour)

    def _add(self, name: str) -> int:
        at = len(self._index)
        self._index[name] = at
        self._up.append(False)
        for row in self._views:
            row.append(BeliefState.UNKNOWN)
        self._views.append(bytearray(len(self._up)))
        # No belief about a member that has never run can be wrong.
        self.right += self._running
        return at

    def _recount(self, at: int, sign: int) -> None:
        """Add to ``right``, or subtract from it, the correct beliefs held by and about a member."""
        row = self._views[at]
        runs = self._up[at]
        about = _RIGHT_OF_RUNNING if runs else _RIGHT_OF_ENDED
        right = 0
        for other, other_runs in enumerate(self._up):
            if other == at:
                continue
            if other_runs:
                right += about[self._views[other][at]]
            if runs:
                right += (_RIGHT_OF_RUNNING if other_runs else _RIGHT_OF_ENDED)[row[other]]
        self.right += sign * right

    def _start_rumour(self, time: float, at: int, subject: str) -> Rumour:
        rumour = Rumour(subject, time)
        self._open[at] = rumour
        self._last[at] = rumour
        self.rumours.append(rumour)
        return rumour

    def _completed_leave(self, at: int) -> Rumour | None:
        """Return the rumour of a member's leave, if all members knew before its process ended."""
        last = self._last.get(at)
        has_left = last is not None and last.left_at is not None and last.ended_at is None
        return last if has_left else None

    def _refresh_rumours(self, time: float) -> None:
        """Recount the open rumours, whose audience changes with the set of running members."""
        for at, rumour in list(self._open.items()):
            self._count(time, at, rumour)
            self._close_if_resolved(at, rumour)

    def _count(self, time: float, at: int, rumour: Rumour) -> None:
        states = [
            row[at] for other, row in enumerate(self._views) if other != at and self._up[other]
        ]
        gone = _GONE_OF_RUNNING if self._up[at] else _GONE_OF_ENDED
        knowing = sum(gone[state] for state in states)
        rumour.draw(time, states.count(BeliefState.SUSPECT), knowing, len(states))

    def _close_if_resolved(self, at: int, rumour: Rumour) -> None:
        time, suspecting, knowing, others = rumour.curve[-1]
        if self._up[at] and rumour.left_at is None:
            if not suspecting and not knowing:
                rumour.refuted_at = time
                del self._open[at]
        elif knowing == others and others:
            rumour.known_at = time
            del self._open[at]
