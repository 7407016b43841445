"""The definition of a kind of step, and :class:`Theme`, which groups related kinds."""

from __future__ import annotations

import math
from enum import Enum
from typing import TYPE_CHECKING, Any, Final, TypeVar

import attrs

from trio_gossip.testing.scenarios.step import Step

if TYPE_CHECKING:
    import random
    from collections.abc import Callable

    from trio_gossip.testing.scenarios.step import ScenarioStage, Undo

Act = TypeVar("Act", bound="Callable[..., Undo | None]")


class Excused(Enum):
    """The members that the failure detector may wrongly declare failed because of a step."""

    NOBODY = "nobody"
    """The step is a mild fault, which must not cause any false positive."""
    MEMBERS = "members"
    """The members that the step names."""
    EVERYBODY = "everybody"


@attrs.frozen
class ClosedInterval:
    """A closed interval from ``low`` to ``high``."""

    low: float
    high: float

    def __contains__(self, value: float) -> bool:
        return self.low <= value <= self.high

    def draw(self, rng: random.Random) -> float:
        """Draw a random value: log-uniformly if ``high`` is over 20 times ``low``, else
        uniformly.
        """
        if self.low > 0.0 and self.high > 20.0 * self.low:
            return round(self.low * math.exp(math.log(self.high / self.low) * rng.random()), 3)
        return round(self.low + (self.high - self.low) * rng.random(), 3)

    def __str__(self) -> str:
        return f"{self.low:g} to {self.high:g}"


def _span(pair: tuple[float, float] | ClosedInterval) -> ClosedInterval:
    return pair if isinstance(pair, ClosedInterval) else ClosedInterval(*pair)


NOTHING: Final = ClosedInterval(0.0, 0.0)
"""The span of a parameter that a kind does not use."""

STEP_SECONDS_MAX: Final = 3600.0
"""Default maximum duration of a step, in seconds."""

ANY_NUMBER: Final = 100_000
"""Maximum number of members for kinds that accept any number of them."""


def _any_time(kind: StepKind) -> ClosedInterval:
    return ClosedInterval(0.0, STEP_SECONDS_MAX if kind.durations.high else 0.0)


@attrs.frozen(kw_only=True)
class StepKind:
    """A kind of step: a fault or an action that can be applied to a cluster.

    Each pair of numbers is a minimum and a maximum.

    Attributes:
        name: The name used in :attr:`Step.kind`.
        about: A one-line description for the manual, which also explains ``amount``.
        act: The function that applies a step. It is called with the stage, the step and each member
            that the step names. It returns a function that ends the step, or None if there is
            nothing to undo.
        names: The number of members that a step names.
        needs: A precondition. It is called with the stage and each named member before anything is
            applied, and raises :class:`SkipStep` if the member is unsuitable.
        amount: The allowed amounts.
        amounts: The range from which random steps draw their amount. Defaults to ``amount``.
        durations: The range from which random steps draw their duration.
        seconds: The allowed durations. Defaults to at most an hour if ``durations`` is set, and to
            0 otherwise.
        excused: The members that the detector may wrongly declare failed, during the step and for
            some time after it.
        gentle_most: The maximum number of steps of this kind in a gentle random scenario.
        counts: True if the amount is a count. It must then be an integer, and the shrinker tries to
            reduce it.
        weight: The relative probability of drawing this kind.
    """

    name: str
    about: str
    act: Callable[..., Undo | None]
    names: tuple[int, int] = (0, 0)
    needs: Callable[[ScenarioStage, str], object] | None = None
    amount: ClosedInterval = attrs.field(default=NOTHING, converter=_span)
    amounts: ClosedInterval = attrs.field(
        default=attrs.Factory(lambda self: self.amount, takes_self=True), converter=_span
    )
    durations: ClosedInterval = attrs.field(default=NOTHING, converter=_span)
    seconds: ClosedInterval = attrs.field(
        default=attrs.Factory(_any_time, takes_self=True), converter=_span
    )
    excused: Excused = Excused.NOBODY
    gentle_most: int = 3
    counts: bool = False
    weight: float = 1.0

    @property
    def is_mild(self) -> bool:
        """Return whether this kind excuses no false positives."""
        return self.excused is Excused.NOBODY

    def begin(self, stage: ScenarioStage, step: Step) -> Undo | None:
        """Apply a step of this kind, and return the function that ends it, if there is one.

        Raises:
            SkipStep: The step cannot be applied now.
        """
        if self.needs is not None:
            for name in step.names:
                self.needs(stage, name)
        return self.act(stage, step, *step.names)

    def fault_of(self, step: Step) -> str | None:
        """Return a clause that explains why ``step`` is invalid for this kind, or None if it is
        valid.
        """
        least, most = self.names
        if not least <= len(step.names) <= most:
            wanted = str(least) if least == most else f"{least} to {most}"
            return f"the number of members must be {wanted}, not {len(step.names)}"
        if len(set(step.names)) < len(step.names):
            return "names a member twice"
        if step.amount not in self.amount:
            return f"amount must be {self.amount}, not {step.amount:g}"
        if self.counts and step.amount != int(step.amount):
            return f"amount must be a whole number, not {step.amount:g}"
        if step.seconds not in self.seconds:
            return f"seconds must be {self.seconds}, not {step.seconds:g}"
        return None

    def draw(self, rng: random.Random, names: tuple[str, ...], at: float) -> Step:
        """Draw a random step of this kind for a cluster with the members ``names``."""
        least, most = self.names
        count = rng.randint(least, max(least, min(most, len(names) - 1)))
        chosen = tuple(rng.sample(names, count))
        amount = self.amounts.draw(rng)
        return Step(
            at=at,
            kind=self.name,
            names=chosen,
            amount=round(amount) if self.amounts.low >= 1.0 else amount,
            seconds=self.durations.draw(rng),
        )


class Theme:
    """A group of related kinds, in the order in which they were added.

    ``common`` has default attributes of :class:`StepKind`, which each kind may override.
    """

    def __init__(self, **common: Any) -> None:
        self.kinds: list[StepKind] = []
        self._common = common

    def add(self, name: str, about: str, act: Callable[..., Undo | None], **others: Any) -> None:
        """Add a kind. ``others`` are further attributes of :class:`StepKind`."""
        self.kinds.append(StepKind(name=name, about=about, act=act, **(self._common | others)))

    def kind(self, name: str, about: str, **others: Any) -> Callable[[Act], Act]:
        """Return a decorator that adds a kind with the decorated function as its ``act``."""

        def decorate(act: Act) -> Act:
            self.add(name, about, act, **others)
            return act

        return decorate
