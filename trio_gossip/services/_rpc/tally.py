"""The outcomes and durations of calls by name, in total and for the last minutes, without I/O.

A call is counted when it ends, in the newest bucket of its name's ring. The ring has no timer: it
advances when the next call ends, and a reader takes the buckets that are absent as empty.

Outcomes are counted for each attempt. Apart from them, a name keeps track of *responses* (answers,
and streams that have yielded an item) and of *unanswered* calls, which together show an outage.

The program decodes a response later, in its own thread. So an *unfit* response, which does not fit
the caller's type, leaves its call's outcome as it is, and is counted as an error of its own.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter, defaultdict, deque
from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip._util.histogram import BOUNDS, Histogram
from trio_gossip._util.lru import LRUDict
from trio_gossip.services._rpc.figures import (
    BUCKET_SECONDS,
    BUCKETS_KEPT,
    MINUTE_BUCKETS,
    MINUTE_SECONDS,
    SILENCE_SECONDS,
    UNANSWERED_MIN,
    CallFigures,
    Counts,
    Details,
    Side,
    add_columns,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

NAMES_MAX: Final = 100
"""Maximum number of names whose calls a member counts separately, for the calls that it makes and
again for those that it serves. Further names are counted together.
"""

ERROR_TYPE_CHARACTERS: Final = 100
"""Maximum characters that are kept of the type of a call's last error. The rest is cut off."""

FAILING_MEMBERS_MAX: Final = 20
"""Maximum number of members whose consecutive errors a caller counts for one name. The member whose
latest error is oldest is dropped.
"""

RACE_SECONDS: Final = 1.0
"""Seconds after the start of its handler within which a withdrawn call is taken for the loser of a
race, and not as unanswered. The handler's member cannot see the winner.
"""

LOSER_SECONDS: Final = 0.1
"""Seconds after an answer of its name within which a withdrawn call is taken for the loser of a
race. With a longer time, the answers of healthy members would excuse one that hangs. With over ten
answers a second, they can do so all the same.
"""

BUILT_IN_PREFIX: Final = "trio-gossip "
"""The start of the names of the library's own handlers. Their calls are neither traced nor counted
by name.
"""

BACKGROUND_PREFIX: Final = f"{BUILT_IN_PREFIX}replica"
"""The start of the names of background calls and topics, which are those of replicas.

A healthy cluster refuses, withdraws and loses such calls as a matter of course. So they stay out of
the totals too, and are no load for ``ask_any``. A replica counts its own failures.
"""

OUTCOMES: Final[dict[Side, tuple[str, ...]]] = {
    "made": ("answered", "raised", "refused", "lost", "timed_out", "invalid", "withdrawn"),
    "served": ("answered", "raised", "refused", "busy", "full", "invalid", "withdrawn"),
}

ERRORS: Final = ("raised", "lost", "timed_out", "invalid")
"""The outcomes that count against a name."""

UNFIT_ERROR: Final = "response does not fit"
"""What is shown as the last error after an unfit response. Its type would blame the handler."""

REFUSALS: Final = ("refused", "busy", "full")
"""The outcomes of calls that no handler has seen. They have no duration."""


class CallTotals(NamedTuple):
    """The calls of one name and side since the member's start. See ``CallFigures`` for the name."""

    name: str | None
    side: Side
    outcomes: dict[str, int]
    durations: Histogram
    open_streams: int
    responded: int
    unanswered: int
    unfit: int
    open_calls: int
    oldest_open_seconds: float


class OpenCall(NamedTuple):
    """A call that has not ended, with its age. ``has_items`` is set once a stream has yielded."""

    name: str
    seconds: float
    has_items: bool = False


class _Streak(NamedTuple):
    """The consecutive attempts that one member has not answered.

    Attributes:
        errors: Their number.
        latest: The time of the latest.
        shown_from: The time from which enough of them make the member failing.
    """

    errors: int
    latest: float
    shown_from: float


class _Bucket:
    """The calls that have ended in one period.

    Attributes:
        number: The start of the period, divided by ``BUCKET_SECONDS``.
        durations: The number of calls for each of ``BOUNDS``, and last of those above them.
        seconds: The sum of the durations.
        cut: The number of lost calls that were streams, and had yielded an item.
        unfit: The number of responses that were found unfit in this period.
    """

    __slots__ = ("cut", "durations", "longest", "number", "outcomes", "seconds", "unfit")

    def __init__(self, number: int = 0) -> None:
        self.number = number
        self.outcomes: defaultdict[str, int] = defaultdict(int)
        self.durations = [0] * (len(BOUNDS) + 1)
        self.seconds = 0.0
        self.longest = 0.0
        self.cut = 0
        self.unfit = 0

    def counts(self) -> Counts:
        errors = self.unfit + sum(self.outcomes.get(outcome, 0) for outcome in ERRORS)
        refusals = sum(self.outcomes.get(outcome, 0) for outcome in REFUSALS)
        calls = sum(self.outcomes.values()) - refusals
        # The call of an unfit response may end in another period, but no share may exceed 100 %.
        return Counts(max(calls, errors), errors, refusals)


def _sum_of(buckets: Iterable[_Bucket]) -> _Bucket:
    total = _Bucket()
    for bucket in buckets:
        for outcome, count in bucket.outcomes.items():
            total.outcomes[outcome] += count
        total.durations = add_columns([total.durations, bucket.durations])
        total.seconds += bucket.seconds
        total.unfit += bucket.unfit
        total.longest = max(total.longest, bucket.longest)
    return total


class _Ring:
    """The calls of one name.

    Attributes:
        newest: The only bucket that a call's end changes, which keeps counting cheap.
        newest_ends: The time from which a call needs a new bucket.
        responded: The number of responses among the calls that have ended.
        unanswered_at: The times of the latest unanswered calls.
        streaks: The errors of each member since its last response.
    """

    def __init__(self) -> None:
        self.newest = _Bucket()
        self.newest_ends = -math.inf
        self.last_error: str | None = None
        self.last_error_at = 0.0
        self.responded = 0
        self.responded_at = -math.inf
        self.unanswered = 0
        self.unanswered_at: deque[float] = deque(maxlen=UNANSWERED_MIN)
        self.last_unanswered = ""
        self.streaks: LRUDict[str, _Streak] = LRUDict()
        self._buckets: deque[_Bucket] = deque(maxlen=BUCKETS_KEPT)
        self._before_newest = _Bucket()
        """The sum of all earlier buckets, including those that the ring has dropped."""

    def advance(self, now: float) -> None:
        """Begin the bucket that contains ``now``."""
        self._before_newest = self.total()
        self.newest = _Bucket(int(now // BUCKET_SECONDS))
        self.newest_ends = (self.newest.number + 1) * BUCKET_SECONDS
        self._buckets.append(self.newest)

    def has_just_responded(self, now: float) -> bool:
        """Return whether a call that is withdrawn now has probably lost a race."""
        return now - self.responded_at < LOSER_SECONDS

    def record_unanswered(self, outcome: str, now: float) -> None:
        """Count an unanswered call, unless an answer has just made it unnecessary."""
        if outcome == "withdrawn" and self.has_just_responded(now):
            return
        self.unanswered += 1
        self.unanswered_at.append(now)
        self.last_unanswered = outcome

    def extend_streak(self, member: str, now: float, *, shown_from: float) -> None:
        """Count an attempt at a member that has failed, or that its caller has given up."""
        previous = self.streaks.get(member) or _Streak(0, now, shown_from)
        streak = _Streak(previous.errors + 1, now, min(previous.shown_from, shown_from))
        self.streaks.put(member, streak, FAILING_MEMBERS_MAX)

    def details(self, open_calls: list[OpenCall], now: float) -> Details:
        """Return the recent responses and unanswered calls, given the calls that are open."""
        # An open stream counts from its start, or one old stream would hide any later outage.
        answer_ages = [call.seconds for call in open_calls if call.has_items]
        if answer_ages and self.last_unanswered == "refused":
            answer_ages.append(0.0)  # such streams fill the slots, which is load and no outage
        if self.responded:
            answer_ages.append(now - self.responded_at)
        history = self.history(now)
        failing_members = [
            member
            for member, streak in self.streaks.items()
            if streak.errors >= UNANSWERED_MIN
            and streak.shown_from <= now < streak.latest + MINUTE_SECONDS
        ]
        return Details(
            answer_age=min(answer_ages, default=None),
            unanswered_ages=[now - at for at in self.unanswered_at],
            last_unanswered=self.last_unanswered,
            failing_members=failing_members,
            open_calls=len(open_calls),
            oldest_open_seconds=_oldest(open_calls),
            withdrawn=[bucket.outcomes.get("withdrawn", 0) for bucket in history],
            cut_streams=sum(bucket.cut for bucket in history[-MINUTE_BUCKETS:]),
        )

    def total(self) -> _Bucket:
        return _sum_of([self._before_newest, self.newest])

    def history(self, now: float) -> list[_Bucket]:
        """Return ``BUCKETS_KEPT`` consecutive buckets, of which the last contains ``now``."""
        by_number = {bucket.number: bucket for bucket in self._buckets}
        end = int(now // BUCKET_SECONDS) + 1
        empty = _Bucket()
        return [by_number.get(number, empty) for number in range(end - BUCKETS_KEPT, end)]


def _oldest(open_calls: list[OpenCall]) -> float:
    return max((call.seconds for call in open_calls), default=0.0)


def _ring_for(name: str, rings: dict[str | None, _Ring]) -> _Ring:
    """Return the ring that counts a name, and add it if necessary."""
    key = name if name in rings or len(rings) < NAMES_MAX else None
    if key not in rings:
        rings[key] = _Ring()
    return rings[key]


class CallTally:
    """The calls that a member has made, or those that it has served.

    Args:
        side: Which of the two these are.
        listener: Called with the name, outcome, error and member of each attempt that is counted.
    """

    def __init__(
        self, side: Side, listener: Callable[[str, str, str, str], None] | None = None
    ) -> None:
        self._listener = listener
        self._side: Side = side
        self._rings: dict[str | None, _Ring] = {}

    def record(
        self,
        name: str,
        outcome: str,
        seconds: float,
        now: float,
        error: str = "",
        *,
        member: str = "",
        has_items: bool = False,
    ) -> None:
        """Count an attempt that has just ended.

        A caller's refused or withdrawn attempt is not yet an unanswered call, since the call may go
        on elsewhere, or wait. See ``record_unanswered``.

        Args:
            name: The name of the handler.
            outcome: One of ``OUTCOMES``.
            seconds: The call's duration, which is ignored for a refusal.
            now: The current time.
            error: The name of the error's type, if the outcome is one of ``ERRORS``.
            member: The member that was called, if this is the caller's side.
            has_items: Whether it is a streaming call that has yielded an item.
        """
        ring = self._rings.get(name)
        if ring is None:
            if name.startswith(BUILT_IN_PREFIX):
                return
            ring = _ring_for(name, self._rings)
        if self._listener is not None:
            self._listener(name, outcome, error, member)
        if now >= ring.newest_ends:
            ring.advance(now)

        if outcome == "answered" or has_items:
            ring.responded += 1
            ring.responded_at = now
            if ring.streaks:
                ring.streaks.pop(member, None)
            if outcome == "lost":
                ring.newest.cut += 1
        elif outcome in ERRORS:
            ring.record_unanswered(outcome, now)
            if member:
                ring.extend_streak(member, now, shown_from=now)
        elif outcome == "withdrawn" and self._side == "served" and seconds >= RACE_SECONDS:
            ring.record_unanswered(outcome, now)
        elif outcome == "withdrawn" and member and not ring.has_just_responded(now):
            # A few impatient callers prove less than errors, so the member gets time to answer.
            ring.extend_streak(member, now, shown_from=now + SILENCE_SECONDS)

        bucket = ring.newest
        bucket.outcomes[outcome] += 1
        if outcome in REFUSALS:
            return
        bucket.durations[bisect_left(BOUNDS, seconds)] += 1
        bucket.seconds += seconds
        if seconds > bucket.longest:  # noqa: PLR1730 - every call gets here, and `max` is slower
            bucket.longest = seconds
        if error:
            ring.last_error = error[:ERROR_TYPE_CHARACTERS]
            ring.last_error_at = now

    def record_unanswered(self, name: str, outcome: str, now: float) -> None:
        """Count a call that this member has made, and that has ended as refused or withdrawn."""
        if not name.startswith(BUILT_IN_PREFIX):
            _ring_for(name, self._rings).record_unanswered(outcome, now)

    def record_unfit(self, name: str, now: float) -> None:
        """Count a response, or a stream's item, that does not fit the caller's type."""
        ring = _ring_for(name, self._rings)
        if now >= ring.newest_ends:
            ring.advance(now)
        ring.newest.unfit += 1
        ring.last_error = UNFIT_ERROR
        ring.last_error_at = now

    def forget_member(self, member: str) -> None:
        """Forget a member's errors, which say nothing about a new process of that name."""
        for ring in self._rings.values():
            ring.streaks.pop(member, None)

    def totals(
        self, streams: Iterable[str], calls: Iterable[OpenCall] = ()
    ) -> Iterator[CallTotals]:
        """Yield the totals of each name, given the names of open streams, and all open calls."""
        for name, ring, open_streams, open_calls in self._with_open(streams, calls):
            total = ring.total()
            outcomes = {outcome: total.outcomes[outcome] for outcome in OUTCOMES[self._side]}
            durations = Histogram(BOUNDS, tuple(total.durations), total.seconds)
            yield CallTotals(
                name=name,
                side=self._side,
                outcomes=outcomes,
                durations=durations,
                open_streams=open_streams,
                responded=ring.responded + sum(call.has_items for call in open_calls),
                unanswered=ring.unanswered,
                unfit=total.unfit,
                open_calls=len(open_calls),
                oldest_open_seconds=_oldest(open_calls),
            )

    def figures(
        self, streams: Iterable[str], now: float, calls: Iterable[OpenCall] = ()
    ) -> Iterator[CallFigures]:
        """Yield the recent figures of each name. The arguments are as for ``totals``."""
        # The last minute includes the bucket in progress, so that a failure shows at once.
        minute_seconds = (MINUTE_BUCKETS - 1) * BUCKET_SECONDS + now % BUCKET_SECONDS
        for name, ring, open_streams, open_calls in self._with_open(streams, calls):
            history = ring.history(now)
            minute = _sum_of(history[-MINUTE_BUCKETS:])
            counts = minute.counts()
            yield CallFigures(
                name=name,
                side=self._side,
                rate=counts.calls / minute_seconds,
                refusal_rate=counts.refusals / minute_seconds,
                durations=minute.durations,
                longest=minute.longest,
                open_streams=open_streams,
                last_error=ring.last_error,
                last_error_seconds_ago=now - ring.last_error_at if ring.last_error else None,
                history=[bucket.counts() for bucket in history],
                details=ring.details(open_calls, now),
            )

    def _with_open(
        self, streams: Iterable[str], calls: Iterable[OpenCall]
    ) -> list[tuple[str | None, _Ring, int, list[OpenCall]]]:
        """Return each name with its ring, open streams and open calls, even if none has ended."""
        rings = dict(self._rings)  # reading must not use up names
        open_streams = Counter(_ring_for(name, rings) for name in streams)
        open_calls: defaultdict[_Ring, list[OpenCall]] = defaultdict(list)
        for call in calls:
            if not call.name.startswith(BUILT_IN_PREFIX):
                open_calls[_ring_for(call.name, rings)].append(call)
        return [(name, ring, open_streams[ring], open_calls[ring]) for name, ring in rings.items()]
