"""Test-case minimization for failing scenarios, based on delta debugging: :func:`shrink`."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final

import attrs

from trio_gossip.testing.scenarios.kinds import KINDS
from trio_gossip.testing.scenarios.scenario import AUTOMATIC, Scenario, ScenarioError
from trio_gossip.testing.simulation.links import LinkFaults

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from trio_gossip.testing.scenarios.step import Step

TRIALS_MAX: Final = 300
"""Default maximum number of runs for one shrink. After that, the smallest scenario so far is
used.
"""

NODES_MIN: Final = 2
"""Minimum number of members to try."""

OTHER_SEEDS: Final = 3
"""Number of other seeds to try with fewer steps or members. Removing anything shifts all later
random draws, so a failure that depends on luck would otherwise seem to disappear.
"""

BRIEF_CALM: Final = 1.0
"""Length of the fault-free phase while shrinking a failure that happens before that phase."""

_SECONDS_MIN: Final = 0.1
"""Duration in seconds below which times are not halved any further."""


def shrink(
    scenario: Scenario,
    fails: Callable[[Scenario], bool],
    *,
    trials: int = TRIALS_MAX,
    failed_at: float = math.inf,
) -> Scenario:
    """Return a smaller scenario that still fails, without the parts that the failure does not need.

    Everything after the failure is removed first, along with most of the fault-free phase, which
    makes each run much shorter. Then the shrinker tries fewer steps (Zeller and Hildebrandt's
    minimizing delta debugging), fault-free links, default settings, fewer members and shorter
    times, and repeats this until nothing helps. The result is deterministic if ``fails`` is.

    Args:
        scenario: A failing scenario.
        fails: A function that plays a scenario, and returns whether it fails in the same way.
        trials: The maximum number of calls of ``fails``.
        failed_at: The virtual time of the failure in seconds, if it is known.
    """
    shrinker = _Shrinker(scenario, fails, trials)
    shrinker.accepts_any(_until(scenario, failed_at))
    while shrinker.left > 0:
        before = shrinker.best
        shrinker.fewer_steps()
        for candidates in (_plainer, _fewer_nodes, _shorter, _smaller):
            shrinker.all_that_fail(candidates)
        if shrinker.best == before:
            break
    if shrinker.best.calm != scenario.calm:
        whole = AUTOMATIC if scenario.calm == scenario.calm_needed() else scenario.calm
        shrinker.accepts_any(iter([_changed(shrinker.best, calm=whole)]))
    return shrinker.best


class _Shrinker:
    """The state of one shrink: the smallest failing scenario so far, and the remaining trials."""

    def __init__(self, scenario: Scenario, fails: Callable[[Scenario], bool], trials: int) -> None:
        self.best = scenario
        self.left = trials
        self._fails = fails
        self._tried: set[str] = set()

    def accepts(self, candidate: Scenario) -> bool:
        text = candidate.to_json()
        if self.left <= 0 or candidate == self.best or text in self._tried:
            return False
        self._tried.add(text)
        self.left -= 1
        if not self._fails(candidate):
            return False
        self.best = candidate
        return True

    def accepts_any(self, candidates: Iterator[Scenario | None]) -> bool:
        return any(candidate is not None and self.accepts(candidate) for candidate in candidates)

    def fewer_steps(self) -> None:
        """Remove chunks of steps, with decreasing chunk size (ddmin)."""
        parts = 1
        while self.best.steps and self.left > 0:
            steps = self.best.steps
            size = -(-len(steps) // parts)
            for start in range(0, len(steps), size):
                rest = steps[:start] + steps[start + size :]
                if self.accepts_any(_reseeded(self.best, steps=rest)):
                    parts = max(parts - 1, 1)
                    break
            else:
                if size == 1:
                    return
                parts = min(2 * parts, len(steps))

    def all_that_fail(self, candidates: Callable[[Scenario], Iterator[Scenario | None]]) -> None:
        """Try the candidates in order, and start over from each candidate that still fails."""
        while self.left > 0 and self.accepts_any(candidates(self.best)):
            pass


def _changed(scenario: Scenario, **changes: Any) -> Scenario | None:
    """Return a modified scenario, or None if it would be invalid.

    An automatic ``calm`` is recomputed for the new scenario. With too little time, a cluster that
    has merely not converged yet would look like a failure.
    """
    if scenario.calm == scenario.calm_needed():
        changes.setdefault("calm", AUTOMATIC)
    try:
        return attrs.evolve(scenario, **changes)
    except ScenarioError:
        return None


def _until(scenario: Scenario, time: float) -> Iterator[Scenario | None]:
    """Yield the scenario truncated at ``time``, if that falls within the fault phase."""
    if time < scenario.seconds:
        steps = tuple(step for step in scenario.steps if step.at <= time)
        yield _changed(scenario, steps=steps, seconds=time, calm=BRIEF_CALM)


def _reseeded(scenario: Scenario, **changes: Any) -> Iterator[Scenario | None]:
    """Yield the modified scenario with its own seed, and then with a few other seeds."""
    for more in range(OTHER_SEEDS + 1):
        yield _changed(scenario, seed=scenario.seed + more, **changes)


def _plainer(scenario: Scenario) -> Iterator[Scenario | None]:
    """Yield variants with fewer link faults, fewer overridden settings, or the default profile."""
    plain = LinkFaults()
    yield _changed(scenario, links=plain)
    for field in attrs.fields(LinkFaults):
        links = attrs.evolve(scenario.links, **{field.name: getattr(plain, field.name)})
        yield _changed(scenario, links=links)
    yield _changed(scenario, config={})
    for name in scenario.config:
        rest = {key: value for key, value in scenario.config.items() if key != name}
        yield _changed(scenario, config=rest)
    yield _changed(scenario, profile="lan")


def _fewer_nodes(scenario: Scenario) -> Iterator[Scenario | None]:
    """Yield variants with only as many members as the steps name, half the members, or one fewer.

    The named members are renumbered from ``n00``, in their original order.
    """
    used = sorted({name for step in scenario.steps for name in step.names})
    for nodes in sorted({len(used), len(used) + 1, scenario.nodes // 2, scenario.nodes - 1}):
        if max(NODES_MIN, len(used)) <= nodes < scenario.nodes:
            yield from _reseeded(scenario, nodes=nodes)
            names = dict(zip(used, scenario.names, strict=False))
            steps = tuple(
                attrs.evolve(step, names=tuple(names[name] for name in step.names))
                for step in scenario.steps
            )
            yield from _reseeded(scenario, nodes=nodes, steps=steps)


def _shorter(scenario: Scenario) -> Iterator[Scenario | None]:
    """Yield variants that end after the last step, or in which everything starts sooner."""
    ends = [step.at + step.seconds for step in scenario.steps]
    for end in (max((step.at for step in scenario.steps), default=0.0), max(ends, default=0.0)):
        if end < scenario.seconds:
            yield _changed(scenario, seconds=end)
    if scenario.seconds > _SECONDS_MIN:
        steps = tuple(attrs.evolve(step, at=step.at / 2.0) for step in scenario.steps)
        yield _changed(scenario, seconds=scenario.seconds / 2.0, steps=steps)


def _smaller(scenario: Scenario) -> Iterator[Scenario | None]:
    """Yield variants in which one step has half the duration, half the count, or one member
    fewer.
    """
    for at, step in enumerate(scenario.steps):
        for less in _less(step):
            steps = (*scenario.steps[:at], less, *scenario.steps[at + 1 :])
            yield _changed(scenario, steps=steps)


def _less(step: Step) -> Iterator[Step]:
    if step.seconds > _SECONDS_MIN:
        yield attrs.evolve(step, seconds=round(step.seconds / 2.0, 3))
    if KINDS[step.kind].counts and step.amount > 1.0:
        yield attrs.evolve(step, amount=step.amount // 2)
    if len(step.names) > 1:
        yield attrs.evolve(step, names=step.names[:-1])
