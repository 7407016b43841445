"""The run behind ``trio-gossip simulate``: form a cluster, crash members, and await detection."""

from __future__ import annotations

import random
from functools import partial
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.config.settings import Config
from trio_gossip.testing.checkers.base import Findings
from trio_gossip.testing.checkers.catalogue import attach
from trio_gossip.testing.page.spread import STATE_OF_EVENT, Spread
from trio_gossip.testing.simulation.observers import Observer
from trio_gossip.testing.simulation.simulation import Simulation

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.events import Event
    from trio_gossip.testing.page.spread import Rumour
    from trio_gossip.testing.simulation.process import Process
    from trio_gossip.testing.trace import Trace

SEEDS: Final = 3
"""Number of members that all the others use as seeds."""

SLICE_SECONDS: Final = 0.1
"""Virtual seconds between checks for the end of a phase. The value does not affect what happens
within a phase: the report uses the exact times of events.
"""

_START_SECONDS: Final = 0.05
_STARTS_SECONDS: Final = 10.0
_BEFORE_SECONDS: Final = 2.0
_CRASHES_SECONDS: Final = 2.0
_CALM_SECONDS: Final = 5.0
"""Seconds for which the run goes on after all survivors know of all crashes. It then ends as soon
as they agree, even before its time limit.
"""


@attrs.frozen(kw_only=True)
class RunPlan:
    """The parameters that fully determine a run.

    Attributes:
        nodes: The number of members, at least 2.
        kill: The number of members that crash; less than ``nodes``.
        loss: The probability that a packet is lost.
        profile: The timing preset of every member.
        seconds: The time limit in virtual seconds.
    """

    nodes: int
    kill: int
    loss: float
    seed: int
    profile: str
    seconds: float


@attrs.frozen(kw_only=True)
class RunOutcome:
    """The result of running a plan. Times are in virtual seconds.

    Attributes:
        formed_at: The time of the first convergence after the last start; None if never.
        started_at: The time at which the last member started.
        deaths: The dissemination record of each crash, in the order of the crashes.
        suspicions: The number of times that a member began to suspect a running member.
        declarations: The number of times that a member declared a running member failed.
        lost: The number of sent packets that a link lost.
        bytes: The bytes sent, excluding lower-layer headers.
        node_seconds: The total running time of all members.
        seconds: The simulated time.
        survivors: The number of members running at the end.
        agreed: At the end, every survivor lists exactly the survivors.
        findings: The checkers' results; None if no checkers ran.
        digest: The hash of the run's trace.
    """

    plan: RunPlan
    formed_at: float | None
    started_at: float
    deaths: tuple[Rumour, ...]
    suspicions: int
    declarations: int
    packets: int
    lost: int
    bytes: int
    node_seconds: float
    seconds: float
    steps: int
    survivors: int
    agreed: bool
    findings: Findings | None
    digest: str

    @property
    def played(self) -> bool:
        """Return whether all planned crashes happened within the time limit."""
        return len(self.deaths) == self.plan.kill

    @property
    def passed(self) -> bool:
        """Return whether all crashes happened, the survivors agree, and no rule was broken."""
        return self.played and self.agreed and not (self.findings and self.findings.violations)


class Watch(Observer):
    """An observer that tracks each member's view, and since when all views have been correct."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self.spread = Spread()
        self.settled_at: float | None = None

    def started(self, process: Process) -> None:
        """Record that a member started."""
        self.spread.up(self._simulation.now, process.name)
        self._update_settled()

    def ended(self, process: Process, how: str) -> None:
        """Record that a member stopped."""
        self.spread.down(self._simulation.now, process.name)
        self._update_settled()

    def event(self, process: Process, event: Event) -> None:
        """Record a change in a member's view."""
        state = STATE_OF_EVENT.get(type(event).__name__)
        member = getattr(event, "member", None)
        if state is not None and member is not None:
            self.spread.believe(self._simulation.now, process.name, member.name, state)
            self._update_settled()

    def _update_settled(self) -> None:
        if not self.spread.is_settled:
            self.settled_at = None
        elif self.settled_at is None:
            self.settled_at = self._simulation.now


class Scene:
    """The runner of a plan.

    Args:
        trace: Records the run; by default only a digest is computed.
        progress: Called periodically with the phase's name and its completed fraction, 0 to 1.
        check: Check every protocol rule at every step.
    """

    def __init__(
        self,
        plan: RunPlan,
        trace: Trace | None = None,
        progress: Callable[[str, float], None] = lambda _, __: None,
        *,
        check: bool = False,
    ) -> None:
        self.plan = plan
        self.simulation = Simulation(plan.seed, trace=trace, loss=plan.loss)
        self.watch = Watch(self.simulation)
        self.simulation.observe(self.watch)
        self.findings = Findings() if check else None
        self._checkers = attach(self.simulation, self.findings) if self.findings else None
        self._rng = random.Random(f"{plan.seed} plan")
        self._progress = progress
        width = max(3, len(str(plan.nodes - 1)))
        self.names = [f"n{number:0{width}}" for number in range(plan.nodes)]
        self._victims: list[str] = []
        self._last_start = 0.0

    def play(self) -> RunOutcome:
        """Run the plan to its end or to its time limit."""
        formed = self._form()
        formed_at = self.watch.settled_at if formed else None
        if formed:
            self._wait(_BEFORE_SECONDS)
            self._kill()
            self._until("detecting", self._all_known, self._share_known)
            self._wait(_CALM_SECONDS)
            self._until("settling", self.simulation.agree)
        if self._checkers is not None:
            self._checkers.finish()
        return self._outcome(formed_at)

    def _form(self) -> bool:
        """Start the members at staggered times, and return whether they converged."""
        span = min(_STARTS_SECONDS, _START_SECONDS * self.plan.nodes)
        starts = [0.0, *sorted(span * self._rng.random() for _ in self.names[1:])]
        self._last_start = starts[-1]
        for at, name in zip(starts, self.names, strict=True):
            self.simulation.at(at, partial(self._start, name))
        count = len(self.names)

        def formed() -> bool:
            running = len(self.simulation.processes) == count
            return running and self.watch.spread.is_settled and self.simulation.agree()

        def share() -> float:
            return len(self.simulation.processes) / count * self.watch.spread.share

        return self._until("joining", formed, share)

    def _start(self, name: str) -> None:
        before = [*self.simulation.processes][:SEEDS]
        self.simulation.start(name, config=getattr(Config, self.plan.profile)(name=name))
        self.simulation.join(name, *before)

    def _kill(self) -> None:
        """Schedule the crashes: the first one now, and the others shortly afterwards."""
        self._victims = self._rng.sample(self.names, self.plan.kill)
        delays = [0.0] + [_CRASHES_SECONDS * self._rng.random() for _ in self._victims[1:]]
        for delay, name in zip(sorted(delays), self._victims, strict=False):
            self.simulation.at(delay, partial(self._crash, name))

    def _crash(self, name: str) -> None:
        self.simulation.crash(name)

    def _deaths(self) -> list[Rumour]:
        return [rumour for rumour in self.watch.spread.rumours if rumour.ended_at is not None]

    def _all_known(self) -> bool:
        known = [rumour for rumour in self._deaths() if rumour.known_at is not None]
        return len(known) == len(self._victims)

    def _share_known(self) -> float:
        shares = [
            knowing / others if others else 1.0
            for _, _, knowing, others in (rumour.curve[-1] for rumour in self._deaths())
        ]
        return sum(shares) / len(self._victims) if self._victims else 1.0

    def _wait(self, seconds: float) -> None:
        end = self.simulation.now + seconds
        self._until("waiting", lambda: self.simulation.now >= end)

    def _until(
        self, phase: str, done: Callable[[], bool], share: Callable[[], float] = lambda: 1.0
    ) -> bool:
        """Advance virtual time until ``done()``; return False if the time limit comes first."""
        while not done():
            left = self.plan.seconds - self.simulation.now
            if left <= 0.0:
                return False
            self.simulation.run(min(SLICE_SECONDS, left))
            self._progress(phase, share())
        return True

    def _outcome(self, formed_at: float | None) -> RunOutcome:
        simulation = self.simulation
        processes = [*simulation.graves, *simulation.processes.values()]
        spread = self.watch.spread
        return RunOutcome(
            plan=self.plan,
            formed_at=formed_at,
            started_at=self._last_start,
            deaths=tuple(sorted(self._deaths(), key=lambda rumour: rumour.ended_at or 0.0)),
            suspicions=spread.suspicions,
            declarations=spread.declarations,
            packets=sum(process.packets_sent for process in processes),
            lost=simulation.injected["loss"],
            bytes=sum(process.bytes_sent for process in processes),
            node_seconds=sum(
                min(process.ended_at, simulation.now) - process.started_at for process in processes
            ),
            seconds=simulation.now,
            steps=simulation.steps,
            survivors=len(simulation.processes),
            agreed=formed_at is not None and simulation.agree(),
            findings=self.findings,
            digest=simulation.digest(),
        )
