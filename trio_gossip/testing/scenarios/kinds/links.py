"""Network faults: packet loss, delay, partitions, clogged links and broken streams."""

from __future__ import annotations

from functools import partial
from itertools import permutations, product
from typing import TYPE_CHECKING, Final

from trio_gossip.testing.scenarios.kind import ANY_NUMBER, Excused, Theme
from trio_gossip.testing.scenarios.step import RELAYS_MIN, SkipStep

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator

    from trio_gossip.testing.scenarios.step import ScenarioStage, Step, Undo

LOSS_MILD: Final = 0.1
"""Highest fraction of lost packets that must not cause any false positive."""

CLOG_MILD_SECONDS: Final = 1.0
"""Longest harmless clog. Holding back all that a member sends is like pausing the member."""

PACKETS: Final = Theme(amount=(0.0, 1.0), durations=(1.0, 30.0))
"""Packet faults: loss, duplication, reordering, delay and corruption."""

CUTS: Final = Theme(names=(1, 1), durations=(2.0, 60.0), excused=Excused.EVERYBODY)
"""Connectivity faults: one-way cuts, partitions of several shapes, and clogs."""

STREAMS: Final = Theme(amount=(0.0, 1.0), amounts=(0.1, 1.0), durations=(5.0, 40.0), gentle_most=2)
"""Stream faults. Datagrams still work, so none of these alone excuses a false positive."""


def _layer(field: str) -> Callable[[ScenarioStage, Step], Undo]:
    return lambda stage, step: stage.layers.add(**{field: step.amount})


def _mild_layer(field: str) -> Callable[[ScenarioStage, Step], Undo]:
    """Return an ``act`` like :func:`_layer` that skips the step if total loss would not be mild."""

    def act(stage: ScenarioStage, step: Step) -> Undo:
        loss = stage.layers.loss_with(**{field: step.amount})
        if loss > LOSS_MILD and not stage.may_err(step):
            raise SkipStep("too much is lost already")
        return stage.layers.add(**{field: step.amount})

    return act


PACKETS.add(
    "loss",
    "all links lose this fraction of packets, at most 10% in total",
    _mild_layer("loss"),
    amount=(0.0, LOSS_MILD),
    amounts=(0.01, 0.05),
    gentle_most=2,
)
PACKETS.add(
    "heavy-loss",
    "all links lose this fraction of packets",
    _layer("loss"),
    amounts=(0.15, 0.6),
    excused=Excused.EVERYBODY,
)
PACKETS.add(
    "burst-loss",
    "each packet starts a burst of losses with this probability",
    _mild_layer("burst"),
    amount=(0.0, 0.01),
    amounts=(0.001, 0.003),  # bursts are per link, and a link carries few packets
    gentle_most=1,
)
PACKETS.add(
    "duplication",
    "this fraction of packets is duplicated",
    _layer("duplicate"),
    amounts=(0.05, 0.5),
)
PACKETS.add(
    "reordering",
    "this fraction of packets is held back for up to 50 ms",
    _layer("reorder"),
    amounts=(0.05, 0.5),
)
PACKETS.add(
    "heavy-tail",
    "this fraction of packets gets a heavy-tailed delay of up to 3 s",
    _layer("tail"),
    amounts=(0.02, 0.3),
)


@PACKETS.kind(
    "delay",
    "all packets are delayed by up to this many seconds",
    amount=(0.0, 0.1),
    amounts=(0.005, 0.05),
    gentle_most=2,
)
def _delay(stage: ScenarioStage, step: Step) -> Undo:
    return stage.layers.add(latency=(step.amount / 2.0, step.amount))


PACKETS.add(
    "corruption",
    "this fraction of packets is corrupted; those that remain well-formed are dropped",
    _mild_layer("corrupt"),
    amount=(0.0, LOSS_MILD),
    amounts=(0.005, 0.03),
    gentle_most=1,
)
PACKETS.add(
    "truncation",
    "this fraction of packets is truncated",
    _mild_layer("truncate"),
    amount=(0.0, LOSS_MILD),
    amounts=(0.005, 0.03),
    gentle_most=1,
)


@PACKETS.kind(
    "mtu",
    "packets of more than this many bytes are dropped",
    amount=(1.0, 65507.0),
    amounts=(300.0, 1300.0),
    excused=Excused.EVERYBODY,
)
def _mtu(stage: ScenarioStage, step: Step) -> Undo:
    return stage.layers.add(mtu=int(step.amount))


@PACKETS.kind(
    "lossy-link",
    "one direction of one link loses this fraction of packets and delays others",
    names=(2, 2),
    amounts=(0.2, 0.9),
    gentle_most=1,
)
def _lossy_link(stage: ScenarioStage, step: Step, source: str, target: str) -> Undo:
    return stage.layers.add((source, target), loss=step.amount, tail=0.2)


def _all_but(stage: ScenarioStage, names: Collection[str]) -> list[str]:
    """Return all members except ``names``, including newcomers that steps have added."""
    return sorted({*stage.names, *stage.simulation.processes}.difference(names))


def both_ways(ours: Collection[str], theirs: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield both directions of every link between two sides."""
    yield from product(ours, theirs)
    yield from product(theirs, ours)


@CUTS.kind(
    "one-way-cut",
    "nothing that the first member sends reaches the second",
    names=(2, 2),
    excused=Excused.NOBODY,
    gentle_most=1,
)
def _one_way(stage: ScenarioStage, step: Step, source: str, target: str) -> Undo:
    if not stage.may_err(step):
        if stage.simulation.links.cut_pairs:
            raise SkipStep("another link is cut")
        if len(stage.lasting()) < 2 + RELAYS_MIN:
            raise SkipStep("too few can pass on what does not get through")
    return stage.layers.cut([(source, target)])


@CUTS.kind("halves", "the named members are partitioned from all others", names=(1, ANY_NUMBER))
def isolate(stage: ScenarioStage, _step: Step, *ours: str) -> Undo:
    """Partition the named members from all others."""
    return stage.layers.cut(both_ways(ours, _all_but(stage, ours)))


CUTS.add("isolated", "one member is partitioned from all others", isolate)


@CUTS.kind(
    "bridge",
    "the cluster is split in two, and only the first named member reaches both sides",
    names=(2, ANY_NUMBER),
)
def _bridge(stage: ScenarioStage, step: Step, _middle: str, *ours: str) -> Undo:
    return stage.layers.cut(both_ways(ours, _all_but(stage, step.names)))


@CUTS.kind("ring", "each member reaches only its two neighbours", names=(0, 0))
def _ring(stage: ScenarioStage, _step: Step) -> Undo:
    """Cut all links except those between neighbours in the order of their names."""
    cast = _all_but(stage, ())
    near = {(one, cast[at - 1]) for at, one in enumerate(cast)}
    near |= {(other, one) for one, other in near}
    return stage.layers.cut(pair for pair in permutations(cast, 2) if pair not in near)


@CUTS.kind("deaf", "one member receives nothing, but can still send")
def _deaf(stage: ScenarioStage, _step: Step, victim: str) -> Undo:
    return stage.layers.cut((other, victim) for other in _all_but(stage, [victim]))


@CUTS.kind("mute", "one member can receive, but nothing that it sends arrives")
def _mute(stage: ScenarioStage, _step: Step, victim: str) -> Undo:
    return stage.layers.cut((victim, other) for other in _all_but(stage, [victim]))


@CUTS.kind(
    "clog",
    "everything that one member sends is held back, then delivered all at once",
    seconds=(0.0, CLOG_MILD_SECONDS),
    durations=(0.1, CLOG_MILD_SECONDS),
    excused=Excused.NOBODY,
    gentle_most=2,
)
def _clog(stage: ScenarioStage, step: Step, victim: str) -> Undo:
    simulation = stage.simulation
    pairs = [(victim, other) for other in _all_but(stage, [victim])]
    simulation.links.clog(pairs, simulation.now + step.seconds)
    return lambda: simulation.links.forget_clogs(simulation.now)


@CUTS.kind(
    "swizzle",
    "the links of several members clog one by one, and reopen in a different order",
    names=(1, ANY_NUMBER),
    durations=(2.0, 20.0),
)
def _swizzle(stage: ScenarioStage, step: Step, *victims: str) -> Undo:
    rng = stage.rng(step)
    simulation = stage.simulation
    for victim in victims:
        pairs = list(both_ways([victim], _all_but(stage, [victim])))
        ends = simulation.now + step.seconds * (0.5 + 0.5 * rng.random())
        begins = 0.3 * step.seconds * rng.random()
        simulation.at(begins, partial(simulation.links.clog, pairs, ends))
    return lambda: simulation.links.forget_clogs(simulation.now)


STREAMS.add("streams-refused", "this fraction of new streams is refused", _layer("dial_refuse"))
STREAMS.add("streams-hung", "this fraction of new streams never opens", _layer("dial_hang"))
STREAMS.add(
    "streams-cut", "this fraction of stream writes breaks the stream partway", _layer("stream_cut")
)


@STREAMS.kind(
    "firewall",
    "all idle streams are reset and this fraction of new ones is refused; 0 closes them cleanly",
    amounts=(0.0, 1.0),
)
def _firewall(stage: ScenarioStage, step: Step) -> Undo:
    undo = stage.layers.add(dial_refuse=step.amount)
    stage.simulation.break_idle_streams(in_order=not step.amount)
    return undo
