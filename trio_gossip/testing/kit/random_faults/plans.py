"""The plans of a block's faults, which depend only on the seed and the block's arguments.

Nothing that happens in the run changes a plan. So a replay can leave out some faults, and the
others keep their kind, their size and the lines that they aim at.

Each block has one main kind, and one style. If it mixed them all, one long partition would use up
the time of twenty restarts, and a restart would wipe out the damage that another fault has done.
Consecutive seeds take turns with the kinds and styles, so that a few dozen leave none out.
"""

from __future__ import annotations

import math
import random
from enum import Enum, auto
from itertools import count
from typing import TYPE_CHECKING, Final, NamedTuple

import attrs

from trio_gossip.testing.kit.random_faults.kinds import LONGEST, OF_HOSTS, SIZES, STOPS

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from trio_gossip.testing.kit.random_faults.kinds import FaultKind

NUMBERS_PER_BLOCK: Final = 100
"""The numbers of a later block begin after a multiple of this. So they stay the same if a replay
gives the block before it a few faults more or less.
"""

DELAYS: Final = (0.001, 1.0)
"""The seconds from a line of the story to its fault, for the half that do not strike at once."""

_BRIEF_STOP: Final = (0.02, 0.5)
"""The seconds from a brief stop to the restart. They are few, to leave time for more tries."""

_BRIEF_HOLD: Final = (0.05, 2.0)
"""The seconds of a hold-up that lets others overtake, or outlasts the timeout of a request."""

_SHORT_HOLD: Final = (1.0, 11.0)
"""The seconds of a hold-up that outlasts a lock or a lease, but hardly the verdict."""


class _Style(NamedTuple):
    """How long a block's faults last, and how they follow each other.

    Attributes:
        long: The share of the faults that are long.
        overlapping: The share that overlap with the one before.
        hold: The range of seconds of those that are neither long nor a stop.
        is_paired: Whether the faults overlap only in pairs, of a stop and something else. The
            process then carries on with what happened at its start, which another would wipe out.
    """

    long: float
    overlapping: float
    hold: tuple[float, float] = _SHORT_HOLD
    is_paired: bool = False


_BRIEF: Final = _Style(long=0, overlapping=0, hold=_BRIEF_HOLD)
_SHORT: Final = _Style(long=0, overlapping=0)
_SHORT_PILES: Final = _Style(long=0, overlapping=0.75)
_LONG: Final = _Style(long=0.6, overlapping=0)
_LONG_PILES: Final = _Style(long=0.6, overlapping=0.75)
_SHORT_PAIRS: Final = _Style(long=0, overlapping=1, is_paired=True)
_LONG_PAIRS: Final = _Style(long=1, overlapping=1, is_paired=True)

_TURNS: Final[Mapping[FaultKind, tuple[_Style, ...]]] = {
    # A stop does its harm at once, but needs many tries to hit a narrow window.
    "crash": (_BRIEF, _SHORT_PILES, _LONG_PILES, _BRIEF, _SHORT_PAIRS, _SHORT_PAIRS),
    "terminate": (_SHORT_PILES, _LONG, _SHORT_PAIRS),
    # A frozen process does its harm when it resumes, which a crash on top would prevent. It too
    # has to hit a window, and only the program knows for how long, so each scale has its turns.
    "pause": (_SHORT, _LONG, _BRIEF, _LONG, _SHORT, _LONG, _SHORT),
    "hang": (_LONG, _SHORT, _LONG_PILES),
    # A process that is cut off has data that no other has, and lacks theirs when it starts.
    "partition": (_LONG_PILES, _LONG_PAIRS, _LONG, _LONG_PAIRS, _LONG_PILES, _SHORT),
    # What a link has held up arrives late, after a timeout or after something newer.
    "cut": (_SHORT, _LONG, _BRIEF, _LONG_PILES),
    "slow": (_SHORT, _LONG_PAIRS, _BRIEF, _SHORT),
    "lossy": (_LONG, _LONG_PILES),
    "clock": (_LONG, _LONG_PILES),
    # It hits every member, so no other fault overlaps with it.
    "blackout": (_LONG,),
}
"""The styles in which each kind is the main kind of a block, in one round of seeds."""


class Relation(Enum):
    """How a fault relates to the one before it."""

    AFTER = auto()
    """It waits until the members have recovered from all earlier faults."""
    ON_TOP = auto()
    """It hits the same member: during that fault if it can, and otherwise right after it."""
    BESIDE = auto()
    """It hits another member, likewise."""


@attrs.frozen
class Plan:
    """One fault, apart from its victims and its moment, which the run decides.

    Attributes:
        seconds: How long the fault lasts. For a stop, that is the time until the restart.
        size: The latency, the share of lost packets or the clock's error, if the kind has one.
        victims: How many members it hits together, if ``at_once`` leaves room for them.
        lateness: Where it falls in the time that is open to it, from 0 to 1.
        delay: The seconds from its line of the story until it strikes.
        seed: The seed of the choices that the run makes for it.
    """

    number: int
    kind: FaultKind
    relation: Relation
    seconds: float
    size: float
    victims: int
    lateness: float
    delay: float
    seed: int


def draw_plans(
    seed: int, numbers_used: int, limits: Mapping[FaultKind, float], at_once: int
) -> Iterator[Plan]:
    """Yield the plans of a block, without end. ``limits`` has the kinds that it may use."""
    block = math.ceil(numbers_used / NUMBERS_PER_BLOCK)
    kinds = list(limits)
    main_kind, style = _take_turn(seed + block, kinds)
    overlapping: list[FaultKind] = [kind for kind in kinds if kind != "blackout"]
    last_kind = main_kind
    may_overlap = False
    for number in count(block * NUMBERS_PER_BLOCK + 1):
        rng = random.Random(f"{seed} fault {number}")
        relation = Relation.AFTER
        kind = main_kind
        if may_overlap and rng.random() < style.overlapping:
            relation, kind = _draw_overlap(rng, last_kind, overlapping, at_once, style)
        may_overlap = relation is Relation.AFTER or not style.is_paired
        # A stop on top of another fault is brief, so that the process starts during that fault.
        is_stop_on_top = relation is Relation.ON_TOP and kind in STOPS
        is_long = rng.random() < style.long and not is_stop_on_top
        limit = limits[kind]
        yield Plan(
            number=number,
            kind=kind,
            relation=relation,
            seconds=_draw_seconds(rng, kind, limit, style, is_long=is_long),
            size=_draw_size(rng, kind, limit),
            victims=rng.randint(1, at_once),
            lateness=rng.random(),
            delay=rng.choice((0.0, _any_scale(rng, *DELAYS))),
            seed=rng.getrandbits(64),
        )
        last_kind = kind


def _take_turn(turn: int, kinds: list[FaultKind]) -> tuple[FaultKind, _Style]:
    """Return the main kind and the style of a block. Each kind has a turn before any has two."""
    turns = sorted(
        (row, column) for column, kind in enumerate(kinds) for row in range(len(_TURNS[kind]))
    )
    row, column = turns[turn % len(turns)]
    return kinds[column], _TURNS[kinds[column]][row]


def _draw_overlap(
    rng: random.Random, last_kind: FaultKind, kinds: list[FaultKind], at_once: int, style: _Style
) -> tuple[Relation, FaultKind]:
    """Return the relation and the kind of a fault that overlaps with the last one, if any can."""
    if at_once > 1 and rng.random() < 0.5:
        return Relation.BESIDE, rng.choice(kinds)
    # Two pauses in a row, for example, would be one that exceeds its limit.
    possible: list[FaultKind] = [kind for kind in kinds if kind in STOPS or kind != last_kind]
    if style.is_paired:
        possible = [kind for kind in kinds if (kind in STOPS) != (last_kind in STOPS)] or possible
    if not possible:
        return Relation.AFTER, last_kind
    likely: list[FaultKind]
    if last_kind in STOPS:
        # These have to hit a window of the start-up, so they need more tries.
        likely = [kind for kind in possible if kind not in OF_HOSTS]
    else:
        # These turn what the fault has held up into a loss.
        likely = [kind for kind in possible if kind in STOPS]
    return Relation.ON_TOP, rng.choice(possible + likely * 3)


def _draw_seconds(
    rng: random.Random, kind: FaultKind, limit: float, style: _Style, *, is_long: bool
) -> float:
    """Return a fault's duration. By default, a long one outlasts the verdict on its victim."""
    longest = LONGEST if kind in SIZES else limit
    if is_long:
        return _any_scale(rng, longest / 4, longest)
    if kind in STOPS:
        return min(_any_scale(rng, *_BRIEF_STOP), longest)
    low, high = style.hold
    high = min(high, longest)
    return _any_scale(rng, min(low, high / 4), high)


def _draw_size(rng: random.Random, kind: FaultKind, limit: float) -> float:
    size = _any_scale(rng, limit / 4, limit)
    # A packet takes from half of the size to all of it, so few would come near the limit.
    return rng.choice((size, limit)) if kind == "slow" else size


def _any_scale(rng: random.Random, low: float, high: float) -> float:
    """Return a number of two digits between bounds. Each order of magnitude is equally likely."""
    return min(float(f"{low * (high / low) ** rng.random():.2g}"), high)
