"""What befell whom in a run, and what it excuses: after some faults rules promise less."""

from __future__ import annotations

import math
from collections import deque
from typing import TYPE_CHECKING, Final

import attrs

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from trio_gossip.testing.simulation.links import LinkFaults, Links
    from trio_gossip.testing.simulation.process import Schedule

LOSS_MILD: Final = 0.05
"""Share of packets that may be lost without anything being said to have befallen the links."""

LATENCY_MILD: Final = 0.02
"""Seconds one way that a packet may take: the question is repeated after twice as long."""

BLOWS_KEPT: Final = 4096
"""Ends of things that are remembered; the oldest are forgotten."""


@attrs.define
class FaultRecord:
    """Something that befell a member.

    Attributes:
        what: ``"paused"``, ``"killed"``, ``"host gone"``, ``"cut off"`` from all others both ways,
            ``"cut"`` otherwise, ``"slow"``, ``"skewed"`` for its clock, ``"links"`` for anything
            else on links.
        name: of the member; empty for links of everybody.
        began, ended: virtual seconds; ``inf`` while it goes on.
    """

    what: str
    name: str
    began: float
    ended: float = math.inf


class FaultLog:
    """Kept by the simulation for whoever looks on.

    Mild faults of links are not noted: see the constants, and duplicates and reordering. Nor that
    members start and leave.
    """

    def __init__(self, schedule: Schedule) -> None:
        self._schedule = schedule
        self._going: dict[tuple[str, str], FaultRecord] = {}
        self._over: deque[FaultRecord] = deque(maxlen=BLOWS_KEPT)
        self._severed: dict[str, str] = {}

    def begins(self, what: str, name: str) -> None:
        """Something begins to befall a member; nothing happens when it does already."""
        key = (what, name)
        if key not in self._going:
            self._going[key] = FaultRecord(what, name, self._schedule.now)

    def ends(self, what: str, name: str) -> None:
        """It ends, if it ever began."""
        blow = self._going.pop((what, name), None)
        if blow is not None:
            blow.ended = self._schedule.now
            self._over.append(blow)

    def once(self, what: str, name: str) -> None:
        """Something befalls a member at this moment."""
        now = self._schedule.now
        self._over.append(FaultRecord(what, name, now, now))

    def links_changed(self, links: Links, names: list[str]) -> None:
        """Cuts, clogs or faults of links are other ones than before."""
        severed = _severed(links.cut_pairs, names)
        for name, what in self._severed.items():
            if severed.get(name) != what:
                self.ends(what, name)
        for name, what in severed.items():
            self.begins(what, name)
        self._severed = severed
        if links.has_own or not _is_mild(links.faults):
            self.begins("links", "")
        else:
            self.ends("links", "")

    def since(self, time: float) -> Iterator[FaultRecord]:
        """All that went on at ``time`` or later."""
        yield from self._going.values()
        for blow in reversed(self._over):
            if blow.ended >= time:
                yield blow


def _severed(pairs: list[tuple[str, str]], names: list[str]) -> dict[str, str]:
    """The members cut off from all others, and those that lost some links only."""
    cut = set(pairs)
    touched = sorted({name for pair in pairs for name in pair})
    for name in touched:
        others = [other for other in names if other != name]
        whole = all((name, other) in cut and (other, name) in cut for other in others)
        if whole and all(name in pair for pair in pairs):
            return {name: "cut off"}
    return dict.fromkeys(touched, "cut")


def _is_mild(faults: LinkFaults) -> bool:
    return (
        faults.loss <= LOSS_MILD
        and faults.latency[1] <= LATENCY_MILD
        and not faults.burst
        and faults.tail <= LOSS_MILD
        and not faults.corrupt
        and not faults.truncate
        and not faults.mtu
        and not faults.dial_hang
        and not faults.dial_refuse
        and not faults.stream_cut
    )


class Excuses:
    """Kept by whoever injects faults, asked by checkers.

    Mild faults excuse nothing: up to a tenth of all packets lost, duplication, reordering, short
    pauses. Under a partition or a long pause a detector cannot but be wrong, and for a while after:
    what was suspected before goes on to its end.
    """

    def __init__(self, schedule: Schedule) -> None:
        self._schedule = schedule
        self._everybody = -1.0
        self._members: dict[str, float] = {}

    def excuse(self, names: Iterable[str] | None, until: float) -> None:
        """Do not blame the protocol for failures of ``names`` (None: of anybody) until a time."""
        if names is None:
            self._everybody = max(self._everybody, until)
            return
        for name in names:
            self._members[name] = max(self._members.get(name, -1.0), until)

    def covers(self, name: str) -> bool:
        """True when ``name`` may be declared failed now although it lives."""
        now = self._schedule.now
        return now <= self._everybody or now <= self._members.get(name, -1.0)

    @property
    def until(self) -> float:
        """When the last general excuse ends."""
        return self._everybody
