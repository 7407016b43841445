"""Steps that change what lies between members: losses, delays, cuts, clogs, broken streams."""

from __future__ import annotations

from functools import partial
from itertools import permutations, product
from typing import TYPE_CHECKING, Final

from trio_gossip.testing.scenarios.kind import ANY_NUMBER, Excused, Theme
from trio_gossip.testing.scenarios.step import WAYS_LEAST, SkipStep

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator

    from trio_gossip.testing.scenarios.step import Stage, Step, Undo

LOSS_MILD: Final = 0.1
"""Share of lost packets up to which a detector has to be right."""

CLOG_MILD_SECONDS: Final = 1.0
"""A clog of everything that one member sends is like a pause of it: this much is harmless."""

PACKETS: Final = Theme(amount=(0.0, 1.0), durations=(1.0, 30.0))
"""What links do to packets: loss, doubling, disorder, delay, damage."""

CUTS: Final = Theme(names=(1, 1), durations=(2.0, 60.0), excused=Excused.EVERYBODY)
"""What keeps members apart: cuts of one direction, partitions of several shapes, clogs."""

STREAMS: Final = Theme(amount=(0.0, 1.0), amounts=(0.1, 1.0), durations=(5.0, 40.0), gentle_most=2)
"""What disturbs streams. Datagrams still work, so that none of it alone excuses a false failure."""


def _layer(field: str) -> Callable[[Stage, Step], Undo]:
    """The amount is a field of the faults of all links."""
    return lambda stage, step: stage.layers.add(**{field: step.amount})


def _mild_layer(field: str) -> Callable[[Stage, Step], Undo]:
    """The same, but together with what is lost already it must not be more than is mild."""

    def act(stage: Stage, step: Step) -> Undo:
        loss = stage.layers.loss_with(**{field: step.amount})
        if loss > LOSS_MILD and not stage.may_err(step):
            raise SkipStep("too much is lost already")
        return stage.layers.add(**{field: step.amount})

    return act


PACKETS.add(
    "loss",
    "all links lose a share of packets, at most a tenth in all",
    _mild_layer("loss"),
    amount=(0.0, LOSS_MILD),
    amounts=(0.01, 0.05),
    gentle_most=2,
)
PACKETS.add(
    "heavy-loss",
    "all links lose a share of packets",
    _layer("loss"),
    amounts=(0.15, 0.6),
    excused=Excused.EVERYBODY,
)
PACKETS.add(
    "burst-loss",
    "packets begin bursts of losses with this chance",
    _mild_layer("burst"),
    amount=(0.0, 0.01),
    amounts=(0.001, 0.003),  # bursts are of one link, and a link has few packets
    gentle_most=1,
)
PACKETS.add(
    "duplication", "a share of packets arrives twice", _layer("duplicate"), amounts=(0.05, 0.5)
)
PACKETS.add(
    "reordering",
    "a share of packets is held back for up to 50 ms",
    _layer("reorder"),
    amounts=(0.05, 0.5),
)
PACKETS.add(
    "heavy-tail",
    "a share of packets takes a delay with a heavy tail, up to 3 s",
    _layer("tail"),
    amounts=(0.02, 0.3),
)


@PACKETS.kind(
    "delay",
    "all packets take up to this many seconds longer",
    amount=(0.0, 0.1),
    amounts=(0.005, 0.05),
    gentle_most=2,
)
def _delay(stage: Stage, step: Step) -> Undo:
    return stage.layers.add(latency=(step.amount / 2.0, step.amount))


PACKETS.add(
    "corruption",
    "a share of packets is changed on its way; what is left well-formed is dropped",
    _mild_layer("corrupt"),
    amount=(0.0, LOSS_MILD),
    amounts=(0.005, 0.03),
    gentle_most=1,
)
PACKETS.add(
    "truncation",
    "a share of packets arrives without its end",
    _mild_layer("truncate"),
    amount=(0.0, LOSS_MILD),
    amounts=(0.005, 0.03),
    gentle_most=1,
)


@PACKETS.kind(
    "mtu",
    "packets of more than this many bytes vanish",
    amount=(1.0, 65507.0),
    amounts=(300.0, 1300.0),
    excused=Excused.EVERYBODY,
)
def _mtu(stage: Stage, step: Step) -> Undo:
    return stage.layers.add(mtu=int(step.amount))


@PACKETS.kind(
    "lossy-link",
    "one direction of one link loses a share of packets and delays others",
    names=(2, 2),
    amounts=(0.2, 0.9),
    gentle_most=1,
)
def _lossy_link(stage: Stage, step: Step, source: str, target: str) -> Undo:
    return stage.layers.add((source, target), loss=step.amount, tail=0.2)


def _all_but(stage: Stage, names: Collection[str]) -> list[str]:
    """All others who may be hit: members of the scenario, and those that came in a storm."""
    return sorted({*stage.names, *stage.simulation.processes}.difference(names))


def both_ways(ours: Collection[str], theirs: Collection[str]) -> Iterator[tuple[str, str]]:
    """Both directions of all links between two sides."""
    yield from product(ours, theirs)
    yield from product(theirs, ours)


@CUTS.kind(
    "one-way-cut",
    "nothing of the first member reaches the second",
    names=(2, 2),
    excused=Excused.NOBODY,
    gentle_most=1,
)
def _one_way(stage: Stage, step: Step, source: str, target: str) -> Undo:
    if not stage.may_err(step):
        if stage.simulation.links.cut_pairs:
            raise SkipStep("another link is cut")
        if len(stage.lasting()) < 2 + WAYS_LEAST:
            raise SkipStep("too few can pass on what does not get through")
    return stage.layers.cut([(source, target)])


@CUTS.kind(
    "halves", "the named members on one side, all others on the other", names=(1, ANY_NUMBER)
)
def isolate(stage: Stage, _step: Step, *ours: str) -> Undo:
    """Keep the named members apart from all others."""
    return stage.layers.cut(both_ways(ours, _all_but(stage, ours)))


CUTS.add("isolated", "one member on its own", isolate)


@CUTS.kind("bridge", "two sides, and the first named member reaches both", names=(2, ANY_NUMBER))
def _bridge(stage: Stage, step: Step, _middle: str, *ours: str) -> Undo:
    return stage.layers.cut(both_ways(ours, _all_but(stage, step.names)))


@CUTS.kind("ring", "everybody reaches only two neighbours", names=(0, 0))
def _ring(stage: Stage, _step: Step) -> Undo:
    """In the order of names."""
    cast = _all_but(stage, ())
    near = {(one, cast[at - 1]) for at, one in enumerate(cast)}
    near |= {(other, one) for one, other in near}
    return stage.layers.cut(pair for pair in permutations(cast, 2) if pair not in near)


@CUTS.kind("deaf", "one member receives nothing, and still sends")
def _deaf(stage: Stage, _step: Step, victim: str) -> Undo:
    return stage.layers.cut((other, victim) for other in _all_but(stage, [victim]))


@CUTS.kind("mute", "one member receives, and nothing that it sends arrives")
def _mute(stage: Stage, _step: Step, victim: str) -> Undo:
    return stage.layers.cut((victim, other) for other in _all_but(stage, [victim]))


@CUTS.kind(
    "clog",
    "what one member sends is held back, and then comes at once",
    seconds=(0.0, CLOG_MILD_SECONDS),
    durations=(0.1, CLOG_MILD_SECONDS),
    excused=Excused.NOBODY,
    gentle_most=2,
)
def _clog(stage: Stage, step: Step, victim: str) -> Undo:
    simulation = stage.simulation
    pairs = [(victim, other) for other in _all_but(stage, [victim])]
    simulation.links.clog(pairs, simulation.now + step.seconds)
    return lambda: simulation.links.forget_clogs(simulation.now)


@CUTS.kind(
    "swizzle",
    "links of several members clog one after the other and open in another order",
    names=(1, ANY_NUMBER),
    durations=(2.0, 20.0),
)
def _swizzle(stage: Stage, step: Step, *victims: str) -> Undo:
    rng = stage.rng(step)
    simulation = stage.simulation
    for victim in victims:
        pairs = list(both_ways([victim], _all_but(stage, [victim])))
        ends = simulation.now + step.seconds * (0.5 + 0.5 * rng.random())
        begins = 0.3 * step.seconds * rng.random()
        simulation.at(begins, partial(simulation.links.clog, pairs, ends))
    return lambda: simulation.links.forget_clogs(simulation.now)


STREAMS.add("streams-refused", "a share of new streams is refused", _layer("dial_refuse"))
STREAMS.add("streams-hung", "a share of new streams never opens", _layer("dial_hang"))
STREAMS.add(
    "streams-cut", "a share of what is sent by stream breaks it in the middle", _layer("stream_cut")
)


@STREAMS.kind(
    "firewall",
    "all idle streams end at one moment; or are reset, and a share of new ones is refused",
    amounts=(0.0, 1.0),
)
def _firewall(stage: Stage, step: Step) -> Undo:
    """A proxy closes them in order; a firewall resets them, and refuses new ones for a while."""
    undo = stage.layers.add(dial_refuse=step.amount)
    stage.simulation.break_idle_streams(in_order=not step.amount)
    return undo
