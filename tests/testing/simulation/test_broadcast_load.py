"""Tests of high broadcast rates, and of members that cannot keep up."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from itertools import pairwise

import pytest

from tests.by_reference import ByReferenceCodec
from tests.testing.simulation.forming import cluster
from tests.tiers import slow
from trio_gossip._model.addresses import Address
from trio_gossip._model.config.settings import Config
from trio_gossip._model.errors import BroadcastRateError
from trio_gossip._model.events import Event, MemberFailed, MemberSuspected, MessageReceived
from trio_gossip.codec import NativeCodec
from trio_gossip.engine import Output
from trio_gossip.testing import Observer, Simulation
from trio_gossip.testing.simulation.process import Process

pytestmark = pytest.mark.long

CODEC = NativeCodec()
NAMES = tuple("abcdefghij")


class GossipTimes(Observer):
    """An observer that records when a member sends packets that are not pings or acks."""

    def __init__(self, simulation: Simulation, name: str) -> None:
        self.simulation = simulation
        self.name = name
        self.times: list[float] = []

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        if process.name == self.name and not CODEC.is_urgent(data):
            self.times.append(self.simulation.now)


def received(process: Process) -> list[bytes]:
    return [event.payload for event in process.seen(MessageReceived)]


class Watch(Observer):
    """An observer that records peak queue lengths after each turn, and all suspected members."""

    def __init__(self) -> None:
        self.user = 0
        self.membership = 0
        self.suspected: list[str] = []

    def turned(self, process: Process, outputs: list[Output]) -> None:
        queue = process.engine._context.queue
        self.user = max(self.user, len(queue.user))
        self.membership = max(self.membership, len(queue.membership))

    def event(self, process: Process, event: Event) -> None:
        if isinstance(event, MemberSuspected | MemberFailed):
            self.suspected.append(event.member.name)


def counted(simulation: Simulation, name: str) -> int:
    return sum(
        process.engine.statistics().counters.get(name, 0)
        for process in simulation.processes.values()
    )


# -- overload --------------------------------------------------------------------------


@pytest.mark.parametrize(("size", "loss"), [slow(100, 0.0), slow(400, 0.0), (100, 0.05)])
def test_no_accepted_broadcast_is_lost_at_a_thousand_attempts_per_second(
    size: int, loss: float
) -> None:
    """With full packets, gossip occasionally misses a member, which then requests the message."""
    simulation = Simulation(3, latency=(0.0005, 0.0015), loss=loss)
    names = [f"n{number:02}" for number in range(30)]
    watch = Watch()
    simulation.observe(watch)
    simulation.start_converged(names)
    simulation.run(1.0)
    accepted: list[bytes] = []

    def broadcast(number: int) -> None:
        payload = (b"%d" % number).ljust(size, b".")
        with suppress(BroadcastRateError):
            simulation.do("n07", "broadcast", payload)
            accepted.append(payload)

    for number in range(5000):
        simulation.at(number / 1000, partial(broadcast, number))
    simulation.run(20.0)
    assert len(accepted) == pytest.approx((400 + 5 * 200) * 100 / size, rel=0.02)
    assert counted(simulation, "broadcast_refused") == 5000 - len(accepted)
    assert watch.user <= Config.lan(name="x").broadcast_queue_max
    assert counted(simulation, "broadcast_dropped") == 0
    assert watch.suspected == []
    assert counted(simulation, "broadcast_retold") > 0
    for name in names:
        got = received(simulation.processes[name])
        assert sorted(got) == (sorted(accepted) if name != "n07" else []), name
        assert simulation.processes[name].engine.statistics().user_queue == 0


@pytest.mark.parametrize("newcomers", [100, pytest.param(300, marks=pytest.mark.slow)])
def test_a_join_storm_converges_quickly_without_suspicions(newcomers: int) -> None:
    simulation = Simulation(4, codec=ByReferenceCodec(), latency=(0.0005, 0.0015))
    watch = Watch()
    simulation.observe(watch)
    simulation.start("seed")
    for number in range(newcomers):
        name = f"n{number:03}"
        simulation.at(number / newcomers, partial(_start, simulation, name))
    simulation.run(1.0)
    assert len(simulation.processes) == newcomers + 1
    while not simulation.agree():
        simulation.run(0.1)
        assert simulation.now < 5.0, "the cluster must converge within 5 s"
    simulation.run(8.0)
    assert watch.suspected == []
    assert watch.membership <= newcomers + 1
    assert counted(simulation, "broadcast_dropped") == 0
    assert all(
        process.engine.statistics().membership_queue == 0
        for process in simulation.processes.values()
    )


@pytest.mark.parametrize("newcomers", [40, pytest.param(300, marks=pytest.mark.slow)])
def test_accepted_broadcasts_reach_existing_members_during_a_join_storm(newcomers: int) -> None:
    """Existing members receive every accepted broadcast, and no member is suspected."""
    simulation = Simulation(5, codec=ByReferenceCodec(), latency=(0.0005, 0.0015))
    names = [f"m{number:02}" for number in range(20)]
    watch = Watch()
    simulation.observe(watch)
    simulation.start_converged(names)
    simulation.run(1.0)
    accepted: list[bytes] = []

    def broadcast(number: int) -> None:
        with suppress(BroadcastRateError):
            simulation.do("m07", "broadcast", b"%d" % number)
            accepted.append(b"%d" % number)

    for number in range(1000):
        simulation.at(number / 1000, partial(broadcast, number))
    for number in range(newcomers):
        simulation.at(number / newcomers, partial(_start, simulation, f"n{number:03}", "m00"))
    simulation.run(10.0)
    assert simulation.agree()
    assert len(accepted) == pytest.approx(600, abs=5)
    for name in names:
        got = received(simulation.processes[name])
        assert sorted(got) == (sorted(accepted) if name != "m07" else []), name
    assert watch.suspected == []
    assert watch.user <= Config.lan(name="x").broadcast_queue_max
    assert watch.membership <= len(simulation.processes)
    assert counted(simulation, "broadcast_dropped") == 0


def _start(simulation: Simulation, name: str, seed: str = "seed") -> None:
    simulation.start(name)
    simulation.join(name, seed)


# -- members that lag -------------------------------------------------------------------


def test_a_lagging_member_pauses_eager_gossip_until_it_catches_up() -> None:
    """At 20 ms per turn, packets and timers are delayed by seconds."""
    simulation = cluster(*NAMES)
    simulation.run(20.0)
    seen = GossipTimes(simulation, "a")
    simulation.observe(seen)
    simulation.slow("a", 0.02)
    for number in range(30):
        simulation.at(0.005 * number, lambda at=number: simulation.do("b", "broadcast", b"%d" % at))
    began = simulation.now
    simulation.run(8.0)
    assert simulation.processes["a"].engine.statistics().counters["eager_paused"] > 0
    interval = Config.lan(name="x").cold_interval
    rounds = sorted({time for time in seen.times if time > began + 0.1})
    assert len(rounds) > 3, "a lagging member must keep gossiping"
    assert all(later - earlier > interval - 1e-6 for earlier, later in pairwise(rounds))
    for name in NAMES:
        assert len(received(simulation.processes[name])) == (0 if name == "b" else 30)
        assert not simulation.processes[name].seen(MemberSuspected)

    simulation.slow("a", 0.0)
    seen.times.clear()
    simulation.do("a", "broadcast", b"soon")
    simulation.run(0.01)
    assert len(seen.times) == Config.lan(name="x").transmit_floor // 2, "eager gossip must resume"


def test_a_member_that_keeps_up_never_pauses_eager_gossip() -> None:
    simulation = cluster(*NAMES)
    simulation.run(20.0)
    for number in range(30):
        simulation.at(0.005 * number, lambda at=number: simulation.do("b", "broadcast", b"%d" % at))
    simulation.run(10.0)
    for name in NAMES:
        assert "eager_paused" not in simulation.processes[name].engine.statistics().counters
