"""A log of the faults injected during a run, and the periods in which guarantees are relaxed."""

from __future__ import annotations

import math
from collections import deque
from typing import TYPE_CHECKING, Final

import attrs

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from trio_gossip.testing.simulation.links import LinkFaults, Links
    from trio_gossip.testing.simulation.process import EventQueue

LOSS_MILD: Final = 0.05
"""Highest packet loss rate that is not logged as a link fault."""

LATENCY_MILD: Final = 0.02
"""Highest one-way latency, in seconds, that is not logged as a link fault. A ping is retransmitted
after twice this time.
"""

FAULTS_KEPT: Final = 4096
"""Maximum number of ended faults that the log keeps. The oldest are dropped."""


@attrs.define
class FaultRecord:
    """A fault that affected a member or the links.

    Attributes:
        what: ``"paused"``, ``"killed"``, ``"host gone"``, ``"cut off"`` (from all other members, in
            both directions), ``"cut"`` (any other cut), ``"slow"``, ``"skewed"`` (clock skew), or
            ``"links"`` (any other link fault).
        name: The member's name, or "" for a fault of the links in general.
        began, ended: Virtual times in seconds. ``ended`` is ``inf`` while the fault is active.
    """

    what: str
    name: str
    began: float
    ended: float = math.inf


class FaultLog:
    """The log of faults that a simulation keeps for its observers.

    Mild link faults are not logged: loss and latency up to the limits above, duplication and
    reordering. Starts and graceful leaves are not logged either.
    """

    def __init__(self, schedule: EventQueue) -> None:
        self._schedule = schedule
        self._active: dict[tuple[str, str], FaultRecord] = {}
        self._ended: deque[FaultRecord] = deque(maxlen=FAULTS_KEPT)
        self._severed: dict[str, str] = {}

    def begins(self, what: str, name: str) -> None:
        """Record the start of a fault, unless the same fault is already active."""
        key = (what, name)
        if key not in self._active:
            self._active[key] = FaultRecord(what, name, self._schedule.now)

    def ends(self, what: str, name: str) -> None:
        """Record the end of a fault, if it is active."""
        fault = self._active.pop((what, name), None)
        if fault is not None:
            fault.ended = self._schedule.now
            self._ended.append(fault)

    def once(self, what: str, name: str) -> None:
        """Record an instantaneous fault."""
        now = self._schedule.now
        self._ended.append(FaultRecord(what, name, now, now))

    def links_changed(self, links: Links, names: list[str]) -> None:
        """Update the log after a change to the links' cuts, clogs or faults."""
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
        """Yield every fault that was active at ``time`` or later."""
        yield from self._active.values()
        for fault in reversed(self._ended):
            if fault.ended >= time:
                yield fault


def _severed(pairs: list[tuple[str, str]], names: list[str]) -> dict[str, str]:
    """Classify the members with cut links as ``"cut off"`` from all others or partly ``"cut"``."""
    cut = set(pairs)
    touched = sorted({name for pair in pairs for name in pair})
    for name in touched:
        others = [other for other in names if other != name]
        whole = all((name, other) in cut and (other, name) in cut for other in others)
        if whole and all(name in pair for pair in pairs):
            return {name: "cut off"}
    return dict.fromkeys(touched, "cut")


def _is_mild(faults: LinkFaults) -> bool:
    """Return whether links with these faults count as healthy, so that no guarantee is relaxed.

    A little loss and latency are normal. Bursts, damaged packets, an MTU and faults of streams
    count at any rate.
    """
    return (
        faults.loss <= LOSS_MILD
        and faults.latency[1] <= LATENCY_MILD
        and not faults.burst
        and faults.tail <= LOSS_MILD  # to a probe, a packet that is seconds late is a lost one
        and not faults.corrupt
        and not faults.truncate
        and not faults.mtu
        and not faults.dial_hang
        and not faults.dial_refuse
        and not faults.stream_cut
    )


class Excuses:
    """The periods in which false failure declarations are tolerated.

    The code that injects faults sets the periods, and checkers query them. Mild faults excuse
    nothing: up to 10% packet loss, duplication, reordering and short pauses. During a partition or
    a long pause, a failure detector is inevitably wrong. It stays wrong for a while afterwards, as
    the suspicions that have already started run their course.
    """

    def __init__(self, schedule: EventQueue) -> None:
        self._schedule = schedule
        self._everybody = -1.0
        self._members: dict[str, float] = {}

    def excuse(self, names: Iterable[str] | None, until: float) -> None:
        """Tolerate false failures of ``names`` (of all members, if None) up to ``until``."""
        if names is None:
            self._everybody = max(self._everybody, until)
            return
        for name in names:
            self._members[name] = max(self._members.get(name, -1.0), until)

    def covers(self, name: str) -> bool:
        """Return whether ``name`` may currently be declared failed although it is running."""
        now = self._schedule.now
        return now <= self._everybody or now <= self._members.get(name, -1.0)

    @property
    def until(self) -> float:
        """Return the time at which the last excuse for all members ends."""
        return self._everybody
