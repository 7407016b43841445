"""The scenario runner: :func:`play` executes a scenario and reports what the checkers found."""

from __future__ import annotations

import random
import traceback
from collections import Counter
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip.testing.checkers.base import Findings, Violation
from trio_gossip.testing.checkers.catalogue import ALL, attach
from trio_gossip.testing.checkers.convergence import views_of
from trio_gossip.testing.scenarios.kind import Excused
from trio_gossip.testing.scenarios.kinds import KINDS
from trio_gossip.testing.scenarios.kinds.hostile import NEED_PACKETS
from trio_gossip.testing.scenarios.kinds.keys import hand_over_files
from trio_gossip.testing.scenarios.scenario import REST_SECONDS
from trio_gossip.testing.scenarios.step import ScenarioStage, SkipStep
from trio_gossip.testing.simulation.simulation import Simulation

if TYPE_CHECKING:
    from collections.abc import Iterable

    from trio_gossip.testing.checkers.base import Checker
    from trio_gossip.testing.scenarios.scenario import Scenario
    from trio_gossip.testing.scenarios.step import Step, Undo
    from trio_gossip.testing.simulation.sealing import Sealing
    from trio_gossip.testing.trace import Trace

JOIN_SPREAD: Final = 0.3
"""Maximum delay between the starts of two consecutive members, in seconds."""

FORM_SECONDS: Final = 120.0
"""Timeout for the initial formation of the cluster."""

SEEDS: Final = 3
"""Number of initial members that serve as seeds for all others."""

PATIENCE_STEP: Final = 5.0
"""Seconds between checks of whether a split cluster has converged again."""

_POLL_SECONDS: Final = 0.25
_TRACEBACK_LINES: Final = 6


@attrs.define
class Report:
    """The result of one run: what was applied, and what the checkers found.

    Attributes:
        seed: The scenario's seed.
        nodes: The number of members at the start.
        applied: The number of steps that were applied, by kind.
        skipped: The number of steps that could not be applied at their start time, by kind.
        injected: The number of times that faults took effect, by type of effect.
        findings: The results of the checkers.
        node_seconds: The virtual running time of all processes, summed.
        steps: The number of events that the simulation executed.
        digest: The digest of the whole trace. Identical runs have equal digests.
    """

    seed: int
    nodes: int
    applied: Counter[str] = attrs.Factory(Counter[str])
    skipped: Counter[str] = attrs.Factory(Counter[str])
    injected: Counter[str] = attrs.Factory(Counter[str])
    findings: Findings = attrs.Factory(Findings)
    node_seconds: float = 0.0
    steps: int = 0
    digest: str = ""

    @property
    def violations(self) -> list[Violation]:
        """Return the violations that were found (the first 100)."""
        return self.findings.violations

    @property
    def idle(self) -> list[str]:
        """Return the checkers that had nothing to check. The run proves nothing about their
        rules.
        """
        return self.findings.idle()

    @property
    def broken(self) -> tuple[str, ...]:
        """Return the names of the checkers that reported violations, ordered by their first
        violation.
        """
        return tuple(dict.fromkeys(violation.checker for violation in self.violations))

    def add(self, time: float, checker: str, text: str) -> None:
        """Record a violation that does not come from a checker."""
        self.findings.add(Violation(time, checker, text))

    def lines(self, most: int = 8) -> Iterable[str]:
        """Yield the lines of a human-readable report, with at most ``most`` violations."""
        yield f"seed {self.seed}: {self.nodes} members, digest {self.digest}"
        for violation in self.violations[:most]:
            yield f"  {violation}"
        more = sum(self.findings.counts.values()) - most
        if more > 0:
            yield f"  and {more} more"


class Playing:
    """A run of a scenario that can be driven one phase or step at a time.

    At any one instant, the steps that end are undone before new steps begin.

    Args:
        scenario: The scenario. Only :meth:`play` applies its steps.
        checkers: The checker classes that observe the run.
        trace: A trace that records the run. By default, only a digest is computed.
        hostile: True to record packets even if no step of the scenario needs them. Set this if you
            pass steps that replay or corrupt packets to :meth:`begin`.
    """

    def __init__(
        self,
        scenario: Scenario,
        checkers: Iterable[type[Checker]] = ALL,
        trace: Trace | None = None,
        *,
        hostile: bool = False,
    ) -> None:
        self.scenario = scenario
        self.simulation = Simulation(
            scenario.seed,
            trace=trace,
            sealing=_sealing(scenario.seed) if scenario.sealed else None,
            **attrs.asdict(scenario.links, recurse=False),
        )
        self.report = Report(scenario.seed, scenario.nodes)
        self.stage = ScenarioStage(self.simulation, scenario.names, scenario.config_of)
        self.checkers = attach(self.simulation, self.report.findings, checkers)
        if hostile or any(step.kind in NEED_PACKETS for step in scenario.steps):
            self.simulation.observe(self.stage.recorder)
        self._ends: list[tuple[float, int, str, Undo]] = []
        self._formed_at = 0.0

    @property
    def elapsed(self) -> float:
        """Return the virtual seconds since the cluster formed."""
        return self.simulation.now - self._formed_at

    def play(self) -> Report:
        """Play the whole scenario, from starting the members to the final checks."""
        simulation = self.simulation
        try:
            self.form()
            self._steps()
            self.settle()
        except Exception as error:  # any exception from an engine is a finding
            self.report.add(simulation.now, "no-crash", _last_lines(error))
        report = self.report
        report.injected.update(simulation.injected)
        report.steps = simulation.steps
        report.digest = simulation.digest()
        lives = (*simulation.graves, *simulation.processes.values())
        report.node_seconds = sum(
            min(process.ended_at, simulation.now) - process.started_at for process in lives
        )
        return report

    def form(self) -> None:
        """Start all members one after another, and wait until they agree on the membership."""
        simulation = self.simulation
        stage = self.stage
        rng = random.Random(f"{self.scenario.seed} forming")
        for number, name in enumerate(stage.names):
            simulation.start(name, config=stage.config_of(name))
            if number:
                seeds = stage.names[: min(number, SEEDS)]
                simulation.join(name, *rng.sample(seeds, rng.randint(1, len(seeds))))
            simulation.run(JOIN_SPREAD * rng.random())
        if not self._agree_within(FORM_SECONDS, _POLL_SECONDS):
            self.report.add(simulation.now, "forming", "the cluster never formed")
        self._formed_at = simulation.now

    def _steps(self) -> None:
        began = self.simulation.now
        end = began + self.scenario.seconds
        for step in self.scenario.steps:
            self._run_to(began + step.at)
            # Every step ends within the fault phase.
            longest = end - self.simulation.now
            self.begin(attrs.evolve(step, seconds=min(step.seconds, longest)))
        self._run_to(end)

    def advance(self, seconds: float) -> None:
        """Advance virtual time by ``seconds``, and undo the steps that end in the meantime."""
        self._run_to(self.simulation.now + seconds)

    def _run_to(self, time: float) -> None:
        while self._ends and self._ends[0][0] <= time:
            self._wait(self._ends[0][0])
            self._end_one()
        self._wait(time)

    def _wait(self, time: float) -> None:
        if time > self.simulation.now:
            self.simulation.run(time - self.simulation.now)

    def begin(self, step: Step) -> None:
        """Apply a step now, ignoring its ``at``. A step that cannot be applied now is skipped."""
        kind = KINDS[step.kind]
        simulation = self.simulation
        until = simulation.now + step.seconds
        try:
            undo = kind.begin(self.stage, step)
        except SkipStep as reason:
            self.report.skipped[kind.name] += 1
            simulation.note("skipped", step.names, f"{kind.name}: {reason}")
            return
        self.report.applied[kind.name] += 1
        simulation.note(kind.name, step.names, f"amount {step.amount:g} for {step.seconds:.3f} s")
        if kind.excused is not Excused.NOBODY:
            names = step.names if kind.excused is Excused.MEMBERS else None
            simulation.excuses.excuse(names, until + self.scenario.excuse_seconds())
        if undo is not None:
            order = sum(self.report.applied.values())
            heappush(self._ends, (until, order, kind.name, undo))

    def _end_one(self) -> None:
        _, _, name, undo = heappop(self._ends)
        undo()
        self.simulation.note(f"end of {name}")

    def settle(self) -> None:
        """Undo all faults, let the cluster converge, and run the final checks."""
        simulation = self.simulation
        while self._ends:
            self._end_one()
        self.stage.layers.become_plain()
        simulation.links.heal()
        hand_over_files(self.stage)
        simulation.note("calm")
        self.checkers.calm()
        simulation.run(self.scenario.calm)
        if not simulation.agree():  # a split cluster heals only through random retries
            if self._agree_within(self.scenario.patience(), PATIENCE_STEP):
                simulation.run(REST_SECONDS)
            else:
                self.report.add(simulation.now, "agreement", views_of(simulation))
        self.checkers.finish()

    def _agree_within(self, seconds: float, every: float) -> bool:
        """Run until the members agree, checking every ``every`` seconds. Return False on
        timeout.
        """
        end = self.simulation.now + seconds
        while not self.simulation.agree():
            if self.simulation.now >= end:
                return False
            self.simulation.run(every)
        return True


def _sealing(seed: int) -> Sealing:
    """Create the simulated encryption. The import is lazy because most runs need no cipher."""
    from trio_gossip.testing.sealed import NativeSealing, key_of

    return NativeSealing([key_of(seed)])


def _last_lines(error: Exception) -> str:
    lines = traceback.format_exception(error)[-_TRACEBACK_LINES:]
    return " | ".join(" ".join(line.split()) for line in lines)


def play(
    scenario: Scenario,
    *,
    checkers: Iterable[type[Checker]] = ALL,
    trace: Trace | None = None,
) -> Report:
    """Play a scenario from beginning to end, and return a report.

    The members start one after another, and join through the first three. Once they all agree on
    the membership, the steps begin. After ``scenario.seconds``, all faults are undone, and the
    cluster has ``scenario.calm`` seconds to converge. If it has not converged by then, it gets up
    to ``scenario.patience()`` more seconds.

    Three violations are reported in addition to those of the checkers: ``no-crash`` if an engine
    raises an exception, which ends the run; ``forming`` if the cluster never forms; and
    ``agreement`` if it does not converge at the end.

    Args:
        scenario: The scenario to play.
        checkers: The checker classes that observe the run.
        trace: A trace that records the run for later reading. By default, only a digest is
            computed.
    """
    return Playing(scenario, checkers, trace).play()
