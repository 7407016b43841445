"""The bars of a timeline: the faults and runs that last from one line of the story to another."""

from __future__ import annotations

from collections import deque
from enum import Enum
from typing import TYPE_CHECKING, Final

import attrs

if TYPE_CHECKING:
    from collections.abc import Container, Hashable, Iterable, Sequence

    from trio_gossip.testing.lines import Line

KEPT_MAX: Final = 100_000
"""Maximum number of bars. Older ones are dropped."""


class Track(Enum):
    """A place beside a process's line, with what its bars stand for."""

    RUNNING = "running"
    STOPPED = "stopping or down"
    FROZEN = "paused or hung"
    CUT = "cut off"
    IMPAIRED = "other fault"
    JOB = "job"


@attrs.define
class Bar:
    """Something that lasts from one line to another, on some members or hosts (None for all)."""

    track: Track
    places: frozenset[str] | None
    label: str
    first: Line
    last: Line | None = None


class Activity:
    """The bars of one network. A bar begins and ends at the line that was added last."""

    def __init__(self, story: Sequence[Line]) -> None:
        self._story = story
        self.bars: deque[Bar] = deque(maxlen=KEPT_MAX)
        self._open: dict[Hashable, Bar] = {}

    def begin(self, key: Hashable, track: Track, places: Iterable[str] | None, label: str) -> None:
        """Begin a bar, in place of any open one with the same key."""
        self.end(key)
        bar = Bar(track, None if places is None else frozenset(places), label, self._story[-1])
        self._open[key] = bar
        self.bars.append(bar)

    def end(self, key: Hashable) -> None:
        """End the bar with a key, if it is open."""
        if (bar := self._open.pop(key, None)) is not None:
            bar.last = self._story[-1]

    def end_all(self, tracks: Container[Track], member: str | None = None) -> None:
        """End the open bars of some tracks, of one member or of all."""
        for key, bar in list(self._open.items()):
            if bar.track in tracks and (member is None or member in (bar.places or ())):
                self.end(key)
