"""What a timeline draws: the rows of the story, with calls as arrows, and faults and runs as bars.

Whoever adds a line to the story says here what it means, so that nothing has to parse a sentence.
"""

from __future__ import annotations

from collections import deque
from enum import Enum
from typing import TYPE_CHECKING, Final, NamedTuple

import attrs

if TYPE_CHECKING:
    from collections.abc import Container, Hashable, Iterable

    from trio_gossip.testing.trace import Record

KEPT_MAX: Final = 100_000
"""Maximum number of rows, and of bars. Older ones are dropped, and the timeline says so."""


class Track(Enum):
    """A place beside a process's line, with what its bars stand for."""

    RUNNING = "running"
    STOPPED = "stopping or down"
    FROZEN = "paused or hung"
    CUT = "cut off"
    IMPAIRED = "other fault"
    JOB = "job"


class Arrow(NamedTuple):
    """A call or its end. A call that has failed gets an arrow from the member that was called."""

    source: str
    target: str
    has_failed: bool = False


@attrs.define
class Row:
    """A line of the story, a fault or an event."""

    number: int
    record: Record
    arrow: Arrow | None = None


@attrs.define
class Bar:
    """Something that lasts from one row to another, on some members or hosts (None for all)."""

    track: Track
    places: frozenset[str] | None
    label: str
    first: Row
    last: Row | None = None


class Activity:
    """The rows and bars of one network. A bar begins and ends at the row that was added last."""

    def __init__(self) -> None:
        self.rows: deque[Row] = deque(maxlen=KEPT_MAX)
        self.bars: deque[Bar] = deque(maxlen=KEPT_MAX)
        self._open: dict[Hashable, Bar] = {}

    def add_row(self, record: Record) -> None:
        """Append a row."""
        self.rows.append(Row(self.rows[-1].number + 1 if self.rows else 0, record))

    def begin(self, key: Hashable, track: Track, places: Iterable[str] | None, label: str) -> None:
        """Begin a bar, in place of any open one with the same key."""
        self.end(key)
        bar = Bar(track, None if places is None else frozenset(places), label, self.rows[-1])
        self._open[key] = bar
        self.bars.append(bar)

    def end(self, key: Hashable) -> None:
        """End the bar with a key, if it is open."""
        if (bar := self._open.pop(key, None)) is not None:
            bar.last = self.rows[-1]

    def end_all(self, tracks: Container[Track], member: str | None = None) -> None:
        """End the open bars of some tracks, of one member or of all."""
        for key, bar in list(self._open.items()):
            if bar.track in tracks and (member is None or member in (bar.places or ())):
                self.end(key)
