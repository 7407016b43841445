"""A simulated cluster with fault injection and a record of suspicions and failures."""

from __future__ import annotations

import math
import random
from collections.abc import Iterable
from typing import Any

import attrs

from detection.profiles import changes_of
from detection.simulated.tally import Tally
from trio_gossip import MemberFailed, MemberSuspected
from trio_gossip._model.events import Event
from trio_gossip.testing import Observer, Process, Simulation

LATENCY = (0.0001, 0.001)
"""Range of the one-way latency, in seconds."""

TAIL = 0.01
"""Fraction of packets with a heavy-tailed delay: at least 5 ms, and over 50 ms for one in 17."""

WARM_UP_SECONDS = 3.0
TIMEOUT_SECONDS = 90.0
"""Virtual seconds after which a failure that has not reached all members counts as never known."""


@attrs.frozen
class Verdict:
    """One member's report that another member is suspected or has failed."""

    at: float
    observer: str
    subject: str


class Watch(Observer):
    """Observer that records suspicions and failures. The case decides which of them are false."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self.suspected: list[Verdict] = []
        self.failed: list[Verdict] = []

    def event(self, process: Process, event: Event) -> None:
        kind = type(event)
        if kind is MemberSuspected or kind is MemberFailed:
            into = self.failed if kind is MemberFailed else self.suspected
            into.append(Verdict(self._simulation.now, process.name, event.member.name))


class World:
    """A converged, idle cluster.

    Args:
        profile: Profile of all members.
        seed: Seed of all randomness.
        nodes: Number of members.
        changes: Config overrides.
        faults: Faults of all links. ``latency`` and ``tail`` default to this module's constants.
    """

    def __init__(
        self,
        profile: str,
        seed: int,
        nodes: int,
        *,
        changes: dict[str, Any] | None = None,
        **faults: Any,
    ) -> None:
        self.rng = random.Random(f"{seed} world")
        self.names = [f"n{number:04}" for number in range(nodes)]
        self.changes = changes_of(profile) | (changes or {})
        faults = {"latency": LATENCY, "tail": TAIL} | faults
        self.simulation = Simulation(seed, **faults)
        self.watch = Watch(self.simulation)
        self.simulation.observe(self.watch)
        self.simulation.start_converged(self.names, **self.changes)
        self.impaired: set[str] = set()
        """Members that were ever paused, slow or cut off. Verdicts on them are not false."""
        self.simulation.run(WARM_UP_SECONDS + self.rng.random())
        self.start_measuring()

    # -- measuring ----------------------------------------------------------------------

    def start_measuring(self) -> None:
        """Start measuring, and discard the verdicts from the cluster's start-up."""
        self._began = self.simulation.now
        self._packets_before, self._bytes_before = self._traffic()
        self._node_seconds = 0.0
        self.watch.suspected.clear()
        self.watch.failed.clear()

    @property
    def now(self) -> float:
        return self.simulation.now

    def run(self, seconds: float) -> None:
        """Advance virtual time by ``seconds``."""
        began = self.now
        members = len(self.simulation.processes)
        self.simulation.run(seconds)
        self._node_seconds += members * (self.now - began)

    def tally(self) -> Tally:
        """Return the results since :meth:`start_measuring`, without detection times."""
        healthy = set(self.names) - self.impaired
        false = [verdict for verdict in self.watch.failed if verdict.subject in healthy]
        packets, size = self._traffic()
        return Tally(
            false_deaths=len(false),
            false_both=sum(verdict.observer in healthy for verdict in false),
            false_subjects=len({verdict.subject for verdict in false}),
            suspicions=len(self.watch.suspected),
            packets=packets - self._packets_before,
            bytes=size - self._bytes_before,
            node_seconds=self._node_seconds,
            runs=1,
        )

    def _traffic(self) -> tuple[int, int]:
        everybody = [*self.simulation.processes.values(), *self.simulation.graves]
        return sum(p.packets_sent for p in everybody), sum(p.bytes_sent for p in everybody)

    # -- failures -----------------------------------------------------------------------

    def kill(self, name: str) -> None:
        """Kill a process. Its host refuses traffic to the port."""
        self.impaired.add(name)
        self.simulation.crash(name)

    def remove_host(self, name: str) -> None:
        """Remove a whole host, so that it sends nothing, not even a refusal."""
        self.impaired.add(name)
        self.simulation.links.cut(self.pairs([name]))
        self.simulation.pause(name)

    def watch_deaths(self, victims: Iterable[str], tally: Tally) -> None:
        """Run until all others know that ``victims`` have just failed, and record the times."""
        died = self.now
        victims = list(victims)
        gone = set(victims)
        others = [name for name in self.names if name not in gone and self._is_up(name)]
        waiting = {victim: set(others) for victim in victims}
        seen = len(self.watch.failed)
        last = dict.fromkeys(victims, 0.0)
        first: dict[str, float] = {}
        end = died + TIMEOUT_SECONDS
        while any(waiting.values()) and self.now < end:
            self.run(0.05)
            for verdict in self.watch.failed[seen:]:
                missing = waiting.get(verdict.subject)
                if missing is not None and verdict.observer in missing:
                    missing.discard(verdict.observer)
                    first.setdefault(verdict.subject, verdict.at - died)
                    last[verdict.subject] = verdict.at - died
            seen = len(self.watch.failed)
        suspected: dict[str, float] = {}
        for verdict in self.watch.suspected:
            if verdict.at >= died and verdict.observer not in gone:
                suspected.setdefault(verdict.subject, verdict.at - died)
        for victim in victims:
            declared = first.get(victim, math.inf)
            tally.suspicion.append(suspected.get(victim, declared))
            tally.dead.append(declared)
            tally.known.append(math.inf if waiting[victim] else last[victim])

    def _is_up(self, name: str) -> bool:
        process = self.simulation.processes.get(name)
        return process is not None and not process.paused

    # -- impairments --------------------------------------------------------------------

    def pairs(
        self, names: Iterable[str], *, to: bool = True, out: bool = True
    ) -> list[tuple[str, str]]:
        """Return the directed links that start (``out``) or end (``to``) at these members."""
        these = list(dict.fromkeys(names))
        found: dict[tuple[str, str], None] = {}
        for name in these:
            for other in self.names:
                if other != name:
                    if out:
                        found[name, other] = None
                    if to:
                        found[other, name] = None
        return list(found)

    def block(self, names: Iterable[str], seconds: float) -> None:
        """Delay all traffic from and to these members for ``seconds``. Their timers keep
        running.
        """
        these = list(names)
        self.impaired.update(these)
        self.simulation.links.clog(self.pairs(these), self.now + seconds)
        self.simulation.links.forget_clogs(self.now)

    def pause(self, names: Iterable[str], seconds: float) -> None:
        """Pause these processes, including their timers, for ``seconds``."""
        for name in names:
            self.impaired.add(name)
            self.simulation.pause(name)
            self.simulation.at(seconds, lambda name=name: self._resume(name))

    def _resume(self, name: str) -> None:
        if name in self.simulation.processes:
            self.simulation.resume(name)

    def was_declared(self, name: str, since: float) -> bool:
        """Return whether a healthy member has declared ``name`` failed since the time ``since``."""
        return any(
            verdict.subject == name
            and verdict.at >= since
            and verdict.observer not in self.impaired
            for verdict in reversed(self.watch.failed)
        )
