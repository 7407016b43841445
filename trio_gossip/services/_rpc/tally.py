"""The outcomes and durations of calls by name, in total and for the last minutes, without I/O.

A call is counted when it ends, in the newest bucket of its name's ring. The ring has no timer: it
advances when the next call ends, and a reader takes the buckets that are absent as empty.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter, defaultdict, deque
from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip._util.histogram import BOUNDS, Histogram
from trio_gossip.services._rpc.figures import (
    BUCKET_SECONDS,
    BUCKETS_KEPT,
    MINUTE_BUCKETS,
    CallFigures,
    Counts,
    Side,
    add_columns,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

NAMES_MAX: Final = 100
"""Maximum number of names whose calls a member counts separately, for the calls that it makes and
again for those that it serves. Further names are counted together.
"""

ERROR_TYPE_CHARACTERS: Final = 100
"""Maximum characters that are kept of the type of a call's last error. The rest is cut off."""

BUILT_IN_PREFIX: Final = "trio-gossip "
"""The start of the names of the library's own handlers. Their calls are neither traced nor counted
by name.
"""

OUTCOMES: Final[dict[Side, tuple[str, ...]]] = {
    "made": ("answered", "raised", "refused", "lost", "timed_out", "invalid", "withdrawn"),
    "served": ("answered", "raised", "refused", "busy", "full", "invalid", "withdrawn"),
}

ERRORS: Final = ("raised", "lost", "timed_out")
"""The outcomes that count against a name."""

REFUSALS: Final = ("refused", "busy", "full")
"""The outcomes of calls that no handler has seen. They have no duration."""


class CallTotals(NamedTuple):
    """The calls of one name and side since the member's start. See ``CallFigures`` for the name."""

    name: str | None
    side: Side
    outcomes: dict[str, int]
    durations: Histogram
    open_streams: int


class _Bucket:
    """The calls that have ended in one period.

    Attributes:
        number: The start of the period, divided by ``BUCKET_SECONDS``.
        durations: The number of calls for each of ``BOUNDS``, and last of those above them.
        seconds: The sum of the durations.
    """

    __slots__ = ("durations", "longest", "number", "outcomes", "seconds")

    def __init__(self, number: int = 0) -> None:
        self.number = number
        self.outcomes: defaultdict[str, int] = defaultdict(int)
        self.durations = [0] * (len(BOUNDS) + 1)
        self.seconds = 0.0
        self.longest = 0.0

    def counts(self) -> Counts:
        """Return the numbers of calls, errors and refusals."""
        errors = sum(self.outcomes.get(outcome, 0) for outcome in ERRORS)
        refusals = sum(self.outcomes.get(outcome, 0) for outcome in REFUSALS)
        return Counts(sum(self.outcomes.values()) - refusals, errors, refusals)


def _sum_of(buckets: Iterable[_Bucket]) -> _Bucket:
    total = _Bucket()
    for bucket in buckets:
        for outcome, count in bucket.outcomes.items():
            total.outcomes[outcome] += count
        total.durations = add_columns([total.durations, bucket.durations])
        total.seconds += bucket.seconds
        total.longest = max(total.longest, bucket.longest)
    return total


class _Ring:
    """The calls of one name.

    Attributes:
        newest: The only bucket that a call's end changes, which keeps counting cheap.
        newest_ends: The time from which a call needs a new bucket.
    """

    def __init__(self) -> None:
        self.newest = _Bucket()
        self.newest_ends = -math.inf
        self.last_error: str | None = None
        self.last_error_at = 0.0
        self._buckets: deque[_Bucket] = deque(maxlen=BUCKETS_KEPT)
        self._before_newest = _Bucket()
        """The sum of all earlier buckets, including those that the ring has dropped."""

    def advance(self, now: float) -> None:
        """Begin the bucket that contains ``now``."""
        self._before_newest = self.total()
        self.newest = _Bucket(int(now // BUCKET_SECONDS))
        self.newest_ends = (self.newest.number + 1) * BUCKET_SECONDS
        self._buckets.append(self.newest)

    def total(self) -> _Bucket:
        """Return the sum of all calls so far."""
        return _sum_of([self._before_newest, self.newest])

    def history(self, now: float) -> list[_Bucket]:
        """Return ``BUCKETS_KEPT`` consecutive buckets, of which the last contains ``now``."""
        by_number = {bucket.number: bucket for bucket in self._buckets}
        end = int(now // BUCKET_SECONDS) + 1
        empty = _Bucket()
        return [by_number.get(number, empty) for number in range(end - BUCKETS_KEPT, end)]


def _ring_for(name: str, rings: dict[str | None, _Ring]) -> _Ring:
    """Return the ring that counts a name, and add it if necessary."""
    key = name if name in rings or len(rings) < NAMES_MAX else None
    if key not in rings:
        rings[key] = _Ring()
    return rings[key]


class CallTally:
    """The calls that a member has made, or those that it has served."""

    def __init__(self, side: Side) -> None:
        self._side: Side = side
        self._rings: dict[str | None, _Ring] = {}

    def record(self, name: str, outcome: str, seconds: float, now: float, error: str = "") -> None:
        """Count a call that has just ended.

        Args:
            name: The name of the handler.
            outcome: One of ``OUTCOMES``.
            seconds: The call's duration, which is ignored for a refusal.
            now: The current time.
            error: The name of the error's type, if the outcome is one of ``ERRORS``.
        """
        ring = self._rings.get(name)
        if ring is None:
            if name.startswith(BUILT_IN_PREFIX):
                return
            ring = _ring_for(name, self._rings)
        if now >= ring.newest_ends:
            ring.advance(now)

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

    def totals(self, streams: Iterable[str]) -> Iterator[CallTotals]:
        """Yield the totals of each name, given the name of each open stream."""
        for name, ring, open_streams in self._with_streams(streams):
            total = ring.total()
            outcomes = {outcome: total.outcomes[outcome] for outcome in OUTCOMES[self._side]}
            durations = Histogram(BOUNDS, tuple(total.durations), total.seconds)
            yield CallTotals(name, self._side, outcomes, durations, open_streams)

    def figures(self, streams: Iterable[str], now: float) -> Iterator[CallFigures]:
        """Yield the recent figures of each name, given the name of each open stream."""
        # The last minute includes the bucket in progress, so that a failure shows at once.
        minute_seconds = (MINUTE_BUCKETS - 1) * BUCKET_SECONDS + now % BUCKET_SECONDS
        for name, ring, open_streams in self._with_streams(streams):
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
            )

    def _with_streams(self, streams: Iterable[str]) -> list[tuple[str | None, _Ring, int]]:
        """Return each name with its ring and its open streams, even if no call of it has ended."""
        rings = dict(self._rings)  # reading must not use up names
        open_streams = Counter(_ring_for(name, rings) for name in streams)
        return [(name, ring, open_streams[ring]) for name, ring in rings.items()]
