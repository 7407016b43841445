"""Stateful property-based testing of the simulator with Hypothesis.

:class:`ClusterMachine` searches for a fault schedule that violates an invariant, and shrinks it. It
requires Hypothesis (``pip install hypothesis``). See ``docs/testing``.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, ClassVar, Final

import attrs

try:
    from hypothesis import note
    from hypothesis import strategies as st
    from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
except ModuleNotFoundError as error:
    if error.name != "hypothesis":
        raise  # Hypothesis is installed, but one of its dependencies is missing
    raise ModuleNotFoundError(
        "ClusterMachine needs Hypothesis: pip install hypothesis", name="hypothesis"
    ) from None

from trio_gossip.testing.checkers.catalogue import ALL
from trio_gossip.testing.scenarios.kinds import KINDS
from trio_gossip.testing.scenarios.player import Playing
from trio_gossip.testing.scenarios.scenario import STEPS_MAX, Scenario, ScenarioError
from trio_gossip.testing.scenarios.step import Step
from trio_gossip.testing.simulation.observers import Observer

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip._model.events import Event
    from trio_gossip.testing.checkers.base import Checker
    from trio_gossip.testing.scenarios.kind import ClosedInterval, StepKind
    from trio_gossip.testing.simulation.process import Process
    from trio_gossip.testing.simulation.simulation import Simulation

PAUSE_LONGEST: Final = 60.0
"""Maximum number of virtual seconds that one ``pass_time`` rule advances the clock."""

SCENARIO_HEADING: Final = "the scenario, for --replay:"
"""Heading printed before the scenario's JSON."""

_FRACTIONS: Final = st.floats(0.0, 1.0, allow_nan=False).map(lambda share: round(share, 3))


class ClusterMachine(RuleBasedStateMachine):
    """A Hypothesis state machine that searches for a fault schedule that violates an invariant.

    Subclass it, pass each member's events to your code, and add your own invariants::

        class Leaders(ClusterMachine):
            nodes = 3

            def member_event(self, process, event):
                self.views[process].update(event)

            @invariant()
            def one_leader(self): ...


        TestLeaders = Leaders.TestCase

    The ``checkers`` verify the library's own guarantees at every step. At the end of each example,
    all faults are removed, the cluster gets time to converge, and :meth:`settled` is called. Every
    failure report lists the steps and includes the scenario as JSON for
    ``trio-gossip simulate --replay``.

    Attributes:
        nodes: The initial number of members.
        kinds: The kinds of step that may occur. Defaults to all kinds.
        checkers: The checkers for the library's invariants. Defaults to all checkers.
        profile: The configuration profile: ``lan``, ``wan`` or ``local``.
        settings_of_members: Numeric and boolean settings that override the profile.
    """

    nodes: ClassVar[int] = 5
    kinds: ClassVar[Sequence[str]] = tuple(KINDS)
    checkers: ClassVar[Sequence[type[Checker]]] = ALL
    profile: ClassVar[str] = "lan"
    settings_of_members: ClassVar[dict[str, bool | int | float]] = {}

    def __init__(self) -> None:
        self._playing: Playing | None = None
        self._steps: list[Step] = []
        self._outer_exception: BaseException | None = None
        super().__init__()

    # -- hooks for subclasses -----------------------------------------------------------

    def member_started(self, process: Process) -> None:
        """Handle the start or restart of a process. A restarted process keeps no earlier state."""

    def member_event(self, process: Process, event: Event) -> None:
        """Handle an event delivered to a process's application, in the middle of a step."""

    def member_ended(self, process: Process) -> None:
        """Handle the end of a process."""

    def settled(self) -> None:
        """Check your final assertions, once all faults are removed and the members agree."""

    # -- state that subclasses may read -------------------------------------------------

    @property
    def simulation(self) -> Simulation:
        """Return the simulated cluster."""
        return self._play.simulation

    @property
    def scenario(self) -> Scenario:
        """Return the steps taken so far, as a scenario."""
        return attrs.evolve(
            self._play.scenario, steps=tuple(self._steps), seconds=self._play.elapsed
        )

    @property
    def _play(self) -> Playing:
        assert self._playing is not None, "the cluster is formed by the first rule"
        return self._playing

    # -- rules that Hypothesis runs -----------------------------------------------------

    @initialize(seed=st.integers(0, 2**32 - 1))
    def form(self, seed: int) -> None:
        """Start the members and let them form a cluster."""
        unknown = [name for name in self.kinds if name not in KINDS]
        if unknown or not self.kinds:
            raise ScenarioError(
                f"unknown step kind {unknown[0]!r}" if unknown else "kinds is empty"
            )
        scenario = Scenario(
            seed=seed, nodes=self.nodes, profile=self.profile, config=self.settings_of_members
        )
        self._outer_exception = sys.exception()
        self._playing = Playing(scenario, self.checkers, hostile=True)
        self.simulation.observe(_Forwarder(self))
        self._play.form()

    @rule(seconds=_FRACTIONS)
    def pass_time(self, seconds: float) -> None:
        """Advance virtual time by up to a minute, favouring short durations."""
        self._play.advance(round(PAUSE_LONGEST * seconds**3, 3))

    @rule(
        which=st.integers(0, 63),
        members=st.lists(st.integers(0, 15), max_size=4),
        amount=_FRACTIONS,
        seconds=_FRACTIONS,
    )
    def do(self, which: int, members: list[int], amount: float, seconds: float) -> None:
        """Apply one step, such as a fault, to the cluster."""
        if len(self._steps) == STEPS_MAX:
            return
        kind = KINDS[self.kinds[which % len(self.kinds)]]
        scaled = _within(kind.amounts, amount)
        step = Step(
            at=self._play.elapsed,
            kind=kind.name,
            names=_names_of(kind, members, self._play.scenario.names),
            amount=float(round(scaled)) if kind.counts else scaled,
            seconds=_within(kind.durations, seconds),
        )
        if kind.fault_of(step) is None:
            self._steps.append(step)
            note(str(step))
            self._play.begin(step)

    @invariant()
    def nothing_is_violated(self) -> None:
        """Check that no checker has found a violation."""
        if self._playing is not None:
            violations = self._play.report.violations
            if violations:  # not an assert: pytest would append its explanation to the JSON
                lines = [str(violation) for violation in violations[:5]]
                raise AssertionError("\n".join([*lines, self._replay_text()]))

    def teardown(self) -> None:
        """Remove all faults, let the cluster converge, and check the invariants once more."""
        if self._playing is None or self._play.report.violations:
            return  # already reported
        report = self._replay_text()
        if sys.exception() is not self._outer_exception:
            note(report)  # a rule or an invariant of a subclass has failed
            return
        self._play.settle()
        self.nothing_is_violated()
        try:
            self.settled()
        except Exception:
            note(report)
            raise

    def _replay_text(self) -> str:
        return f"{SCENARIO_HEADING}\n{self.scenario.to_json()}"


class _Forwarder(Observer):
    """An observer that forwards process starts, ends and events to a :class:`ClusterMachine`."""

    def __init__(self, machine: ClusterMachine) -> None:
        self._machine = machine

    def started(self, process: Process) -> None:
        self._machine.member_started(process)

    def event(self, process: Process, event: Event) -> None:
        self._machine.member_event(process, event)

    def ended(self, process: Process, how: str) -> None:
        self._machine.member_ended(process)


def _names_of(kind: StepKind, members: list[int], names: tuple[str, ...]) -> tuple[str, ...]:
    """Pick the distinct members that a step needs, by indexes that shrink towards the first."""
    least, most = kind.names
    chosen = dict.fromkeys(names[number % len(names)] for number in members[:most])
    for name in names:
        if len(chosen) >= least:
            break
        chosen.setdefault(name)
    return tuple(chosen)


def _within(span: ClosedInterval, share: float) -> float:
    return round(span.low + (span.high - span.low) * share, 3)
