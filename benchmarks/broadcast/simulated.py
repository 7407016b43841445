"""The simulated parts of ``bench_broadcast``: large clusters, update storms and packet loss.

Time is virtual, so the results are reproducible and independent of the machine's speed.
"""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from functools import partial
from typing import Any, NamedTuple

from common.harness import Measure, percentile, print_measures, print_note

from tests.by_reference import ByReferenceCodec
from trio_gossip._model.addresses import Address
from trio_gossip._model.events import Event, MemberUpdated, MessageReceived
from trio_gossip.codec.messages import Broadcast
from trio_gossip.testing import Observer, Simulation
from trio_gossip.testing.simulation.process import Process

MODES: dict[str, dict[str, Any]] = {"eager": {}, "rounds": {"eager_copies": 0}}
LATENCY = (0.0005, 0.0015)
"""Range of the latency of all links, in seconds: 1 ms on average."""

REFERENCE = {
    "single 99": "811 ms mean",
    "single 100": "1,008 ms mean, 1,321 p99",
    "joins 99": "23 s",
    "joins 100": "38 s",
    "joins KB": "1,652 KB",
    "loss": "4.9 %",
}
"""Figures for memberlist's algorithm, from an independent simulation."""

LOSS_BATCH = 200
"""Number of broadcasts per cluster, after which a fresh cluster starts."""

LOSS_MODES: dict[str, dict[str, Any]] = {
    "eager": {},
    "eager, floor 12": {"transmit_floor": 12},
    "rounds": {"eager_copies": 0},
}

LOSS_PAUSE = 0.5
"""Seconds from full delivery to the next broadcast, while the last copies are in flight."""

WITHIN = 3.0
"""Seconds within which a message should reach all members despite packet loss."""


class Aims(NamedTuple):
    """The targets for the time to reach 99 % and all members, and for the sends per member."""

    most: float | None = None
    whole: float | None = None
    copies: float | None = None


class Spread(Observer):
    """Observer that records when each member first received each broadcast or update."""

    def __init__(self, simulation: Simulation) -> None:
        self.simulation = simulation
        self.at: dict[object, list[float]] = {}
        self.copies = 0

    def event(self, process: Process, event: Event) -> None:
        if isinstance(event, MessageReceived):
            self.at.setdefault(event.payload, []).append(self.simulation.now)
        elif isinstance(event, MemberUpdated):
            self.at.setdefault(event.member.name, []).append(self.simulation.now)


class Copies(Spread):
    """Observer that also counts the transmissions of broadcasts."""

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        messages = getattr(data, "messages", ())
        self.copies += sum(type(message) is Broadcast for message in messages)


def _start_idle(
    nodes: int, seed: int, observer: type[Spread], faults: dict[str, Any], **changes: Any
) -> tuple[Simulation, Any, list[str]]:
    simulation = Simulation(seed, codec=ByReferenceCodec(), latency=LATENCY, **faults)
    names = [f"n{number:05}" for number in range(nodes)]
    simulation.start_converged(names, **changes)
    watch = observer(simulation)
    simulation.observe(watch)
    simulation.run(1.0)
    return simulation, watch, names


# -- one message ------------------------------------------------------------------------


def single(options: argparse.Namespace) -> None:
    """Measure one broadcast at a time in a large cluster."""
    nodes = options.nodes
    measures: list[Measure] = []
    for mode, changes in MODES.items():
        print_note(f"N={nodes} {mode}: {options.runs} broadcasts")
        simulation, watch, names = _start_idle(nodes, 1, Copies, {}, **changes)
        most = []
        whole = []
        copies = []
        for run in range(options.runs):
            payload = (b"%d" % run).ljust(options.bytes, b".")
            watch.copies = 0
            began = simulation.now
            simulation.do(names[(run * 37) % nodes], "broadcast", payload)
            simulation.run(4.0)
            times = sorted(moment - began for moment in watch.at[payload])
            copies.append(watch.copies / nodes)
            most.append(1000 * times[int(0.99 * (nodes - 1)) - 1])
            if len(times) == nodes - 1:
                whole.append(1000 * times[-1])
        aims = Aims(most=15.0, whole=250.0, copies=16.0) if mode == "eager" else Aims()
        single_99 = REFERENCE["single 99"]
        single_100 = REFERENCE["single 100"]
        measures += [
            Measure(f"{mode}: to 99 %", "ms", most, aims.most, False, single_99, by_mean=True),
            Measure(f"{mode}: to all", "ms", whole, aims.whole, False, single_100, by_mean=True),
            Measure(f"{mode}: to all, p99", "ms", [percentile(whole, 0.99)] if whole else []),
            Measure(f"{mode}: sends per member", "1", copies, aims.copies),
        ]
    title = f"Simulated, N={nodes}, links of 1 ms: one broadcast of {options.bytes} bytes"
    print_measures(title, measures)


# -- storms -----------------------------------------------------------------------------


def storm(options: argparse.Namespace) -> None:
    """Measure a storm in which all members announce themselves within a second, as on joining."""
    nodes = options.storm
    measures: list[Measure] = []
    for mode, changes in MODES.items():
        print_note(f"{nodes} announcements in one second, {mode}")
        simulation, watch, names = _start_idle(nodes, 2, Spread, {}, **changes)
        began = simulation.now
        started_at: dict[str, float] = {}
        processes = list(simulation.processes.values())
        packets_before = {each: each.packets_sent for each in processes}
        bytes_before = {each: each.bytes_sent for each in processes}
        for number, name in enumerate(names):
            delay = number / nodes
            started_at[name] = began + delay
            simulation.at(delay, partial(simulation.do, name, "update_meta", b"x" * 60))
        simulation.run_until(
            partial(_has_reached_all, watch, started_at, nodes), options.storm_seconds
        )
        took = simulation.now - began
        packets = [each.packets_sent - packets_before[each] for each in processes]
        sizes = [(each.bytes_sent - bytes_before[each]) / 1000 for each in processes]
        most = []
        whole = []
        for name, moment in started_at.items():
            times = sorted(at - moment for at in watch.at.get(name, ()))
            if len(times) >= int(0.99 * (nodes - 1)):
                most.append(times[int(0.99 * (nodes - 1)) - 1])
            if len(times) >= nodes - 1:
                whole.append(times[-1])
        aims = Aims(most=0.1, whole=1.5) if mode == "eager" and nodes == 1000 else Aims()
        go = {key: f"{text} at N=1,000" for key, text in REFERENCE.items()}
        measures += [
            Measure(f"{mode}: to 99 %", "s", most, aims.most, False, go["joins 99"], by_mean=True),
            Measure(
                f"{mode}: to all", "s", whole, aims.whole, False, go["joins 100"], by_mean=True
            ),
            Measure(f"{mode}: reached all", "share", [len(whole) / nodes]),
            Measure(f"{mode}: until all updates reached all", "s", [took]),
            Measure(f"{mode}: packets per member until then", "1", packets),
            Measure(
                f"{mode}: kilobytes per member until then", "KB", sizes, memberlist=go["joins KB"]
            ),
        ]
    print_measures(
        f"Simulated, N={nodes}: all members announce themselves within one second", measures
    )


def _has_reached_all(watch: Spread, started_at: dict[str, float], nodes: int) -> bool:
    if len(watch.at) < nodes:
        return False
    return all(len(watch.at[name]) >= nodes - 1 for name in started_at)


# -- losses -----------------------------------------------------------------------------


def losses(options: argparse.Namespace) -> None:
    """Measure consecutive broadcasts with 25 % packet loss."""
    measures: list[Measure] = []
    for row in options.loss_modes:
        changes = LOSS_MODES[row]
        print_note(f"25 % loss, {row}: {options.loss_runs} broadcasts")
        missed: list[float] = []
        last: list[float] = []
        for batch in range(0, options.loss_runs, LOSS_BATCH):
            runs = min(LOSS_BATCH, options.loss_runs - batch)
            seed = options.first_seed + batch
            for number, (reached_all, took) in enumerate(_lossy(30, seed, runs, changes)):
                if not reached_all:
                    print_note(f"seed {seed}, broadcast {number}: missed a member")
                missed.append(0.0 if reached_all else 100.0)
                last.append(took)
        aim = 0.01 if row == "eager" else None
        what = f"{row}: missed a member"
        measures.append(Measure(what, "%", missed, aim, False, REFERENCE["loss"], by_mean=True))
        measures.append(Measure(f"{row}: last arrival", "s", last))
    print_measures(f"Simulated, N=30, 25 % loss: to all within {WITHIN:g} s", measures)


def _lossy(
    nodes: int, seed: int, runs: int, changes: dict[str, Any]
) -> Iterator[tuple[bool, float]]:
    """Yield whether each broadcast reached all in time, and the seconds to its last arrival."""
    simulation, watch, names = _start_idle(nodes, seed, Spread, {"loss": 0.25}, **changes)
    for run in range(runs):
        payload = (b"%d" % run).ljust(100, b".")
        began = simulation.now
        simulation.do(names[run % nodes], "broadcast", payload)
        times = watch.at.setdefault(payload, [])
        whole = simulation.run_until(partial(_has, times, nodes - 1), WITHIN)
        yield whole, max(times, default=began + WITHIN) - began
        simulation.run(LOSS_PAUSE)


def _has(times: list[float], count: int) -> bool:
    return len(times) == count
