"""What a kind of step is, and how kinds are put together by theme."""

from __future__ import annotations

import math
from enum import Enum
from typing import TYPE_CHECKING, Any, Final, TypeVar

import attrs

from trio_gossip.testing.scenarios.step import Step

if TYPE_CHECKING:
    import random
    from collections.abc import Callable

    from trio_gossip.testing.scenarios.step import Stage, Undo

Act = TypeVar("Act", bound="Callable[..., Undo | None]")


class Excused(Enum):
    """The members that a detector may declare failed wrongly because of a step."""

    NOBODY = "nobody"
    """A mild step: the detector has to be right."""
    MEMBERS = "members"
    """The members that the step names."""
    EVERYBODY = "everybody"


@attrs.frozen
class Span:
    """Numbers from ``low`` to ``high``, both included."""

    low: float
    high: float

    def __contains__(self, value: float) -> bool:
        return self.low <= value <= self.high

    def draw(self, rng: random.Random) -> float:
        """Any of them; small ones more often where the span covers several magnitudes."""
        if self.low > 0.0 and self.high > 20.0 * self.low:
            return round(self.low * math.exp(math.log(self.high / self.low) * rng.random()), 3)
        return round(self.low + (self.high - self.low) * rng.random(), 3)

    def __str__(self) -> str:
        return f"{self.low:g} to {self.high:g}"


def _span(pair: tuple[float, float] | Span) -> Span:
    return pair if isinstance(pair, Span) else Span(*pair)


NOTHING: Final = Span(0.0, 0.0)
"""For what a kind has no use for."""

SECONDS_MOST: Final = 3600.0
"""For which a step may last, unless its kind says otherwise."""

ANY_NUMBER: Final = 100_000
"""Of members, for kinds that take as many as there are."""


def _any_time(kind: Kind) -> Span:
    return Span(0.0, SECONDS_MOST if kind.durations.high else 0.0)


@attrs.frozen(kw_only=True)
class Kind:
    """What can be done to a cluster. A pair of numbers is the lowest and the highest.

    Attributes:
        name: as in :attr:`Step.kind`.
        about: one line for people; says what ``amount`` means.
        act: does it. Takes the stage, the step and each member that the step names. Returns what
            ends it, or None if nothing has to be undone.
        names: how many members a step must name, and may name.
        needs: is called with the stage and each of these members before anything is done, and
            raises :class:`SkipStep` if that one is not as it must be.
        amount: the amounts that are allowed.
        amounts: what random steps draw from; by default all that is allowed.
        durations: the same for seconds.
        seconds: the durations that are allowed; by default up to an hour if there are any.
        excused: the members that the detector may declare failed wrongly until a while after the
            end.
        gentle_most: steps of this kind in a random scenario without grave faults.
        counts: the amount is a number of things: whole, and fewer are simpler.
        weight: how often it is drawn, beside the others.
    """

    name: str
    about: str
    act: Callable[..., Undo | None]
    names: tuple[int, int] = (0, 0)
    needs: Callable[[Stage, str], object] | None = None
    amount: Span = attrs.field(default=NOTHING, converter=_span)
    amounts: Span = attrs.field(
        default=attrs.Factory(lambda self: self.amount, takes_self=True), converter=_span
    )
    durations: Span = attrs.field(default=NOTHING, converter=_span)
    seconds: Span = attrs.field(default=attrs.Factory(_any_time, takes_self=True), converter=_span)
    excused: Excused = Excused.NOBODY
    gentle_most: int = 3
    counts: bool = False
    weight: float = 1.0

    @property
    def is_mild(self) -> bool:
        """True when the detector has to be right in spite of it."""
        return self.excused is Excused.NOBODY

    def begin(self, stage: Stage, step: Step) -> Undo | None:
        """Do a step of this kind; returns what ends it.

        Raises:
            SkipStep: it makes no sense now.
        """
        if self.needs is not None:
            for name in step.names:
                self.needs(stage, name)
        return self.act(stage, step, *step.names)

    def fault_of(self, step: Step) -> str | None:
        """Why ``step`` cannot be of this kind, as a clause; None when it can."""
        least, most = self.names
        if not least <= len(step.names) <= most:
            wanted = str(least) if least == most else f"{least} to {most}"
            return f"needs {wanted} members, not {len(step.names)}"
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
        """A random step of this kind for a cluster of ``names``."""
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
    """Kinds that belong together, in the order in which they are added.

    Args:
        common: attributes of :class:`Kind` that they share, unless one says otherwise.

    Attributes:
        kinds: what was added.
    """

    def __init__(self, **common: Any) -> None:
        self.kinds: list[Kind] = []
        self._common = common

    def add(self, name: str, about: str, act: Callable[..., Undo | None], **others: Any) -> None:
        """Add a kind; ``others`` are further attributes of :class:`Kind`."""
        self.kinds.append(Kind(name=name, about=about, act=act, **(self._common | others)))

    def kind(self, name: str, about: str, **others: Any) -> Callable[[Act], Act]:
        """The same as a decorator of what the kind does."""

        def decorate(act: Act) -> Act:
            self.add(name, about, act, **others)
            return act

        return decorate
