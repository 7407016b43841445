"""Tests of host evidence (answered, refused, stalled, silent), with and without encryption."""

from __future__ import annotations

from typing import Any

import pytest

from tests.testing.simulation.forming import cluster
from tests.testing.simulation.open_streams import open_streams
from trio_gossip._model.events import MemberFailed
from trio_gossip._model.failures import DialFailure
from trio_gossip.codec.messages import StreamPing
from trio_gossip.engine._streams.exchanges import Session
from trio_gossip.testing import Observer, Simulation
from trio_gossip.testing.sealed import NativeSealing, key_of
from trio_gossip.testing.simulation.links import BACKLOG_MAX


class StreamProbe(Session):
    """A stream ping session that records its outcome."""

    aborts = True

    def __init__(self, streams: Any, target: str) -> None:
        self.streams = streams
        self.target = target
        self.outcome = ""

    def opened(self, exchange: Any) -> None:
        self.streams.send(exchange, StreamPing(7, self.target, "asker"))

    def frame(self, exchange: Any, frame: Any) -> None:
        self.outcome = "answered"
        self.streams.close(exchange)

    def failed(self, exchange: Any, failure: DialFailure) -> None:
        if failure is DialFailure.REFUSED:
            self.outcome = "refused"
        else:
            self.outcome = "stalled" if exchange.connected else f"silent, {failure.value}"


def stream_ping(
    simulation: Simulation, source: str, target: str, count: int = 1
) -> list[StreamProbe]:
    """Start ``count`` concurrent stream pings to a member, each with a 0.5 s timeout."""
    process = simulation.processes[source]
    engine = process.engine
    streams = engine._components.streams
    address = engine.member(target).address
    probes: list[StreamProbe] = []

    def start(*, now: float) -> list[Any]:
        engine._start_turn(now)
        for _ in range(count):
            probes.append(StreamProbe(streams, target))
            streams.dial(probes[-1], address, target, 0.5)
        return engine._context.outbox.drain()

    simulation._runtime.give(process, start)
    return probes


def outcome(simulation: Simulation) -> str:
    [probe] = stream_ping(simulation, "a", "b")
    simulation.run(1.0)
    return probe.outcome


@pytest.fixture(params=["plain", "sealed"])
def two(request: pytest.FixtureRequest) -> Simulation:
    sealing = {} if request.param == "plain" else {"sealing": NativeSealing([key_of(1)])}
    simulation = cluster("a", "b", **sealing)
    assert outcome(simulation) == "answered"
    return simulation


def test_a_connection_to_a_killed_process_is_refused(two: Simulation) -> None:
    two.crash("b")
    assert outcome(two) == "refused"


@pytest.mark.long
def test_a_connection_to_a_paused_process_is_established_but_stalls(two: Simulation) -> None:
    two.pause("b")
    assert outcome(two) == "stalled"
    two.resume("b")
    assert outcome(two) == "answered"


def test_a_connection_to_a_process_killed_while_paused_is_refused(two: Simulation) -> None:
    two.pause("b")
    two.crash("b")
    assert outcome(two) == "refused"


def test_a_connection_to_a_crashed_host_times_out(two: Simulation) -> None:
    two.crash("b", host=True)
    assert outcome(two) == "silent, timed_out"


@pytest.mark.long
def test_a_restarted_host_refuses_connections_after_its_process_is_killed(two: Simulation) -> None:
    two.crash("b", host=True)
    two.start("b")
    assert outcome(two) in ("answered", "refused")
    two.crash("b")
    assert outcome(two) == "refused"


@pytest.mark.parametrize("direction", [("a", "b"), ("b", "a")])
def test_a_connection_times_out_if_either_direction_is_cut(
    two: Simulation, direction: tuple[str, str]
) -> None:
    two.links.cut([direction])
    assert outcome(two) == "silent, timed_out"
    two.crash("b")
    assert outcome(two) == "silent, timed_out"
    two.links.mend([direction])
    assert outcome(two) == "refused"


def test_a_connection_is_refused_if_the_process_dies_while_connecting(two: Simulation) -> None:
    two.links.change(latency=0.1)
    [probe] = stream_ping(two, "a", "b")
    two.run(0.05)
    two.crash("b")
    two.run(1.0)
    assert probe.outcome == "refused"


@pytest.mark.long
def test_a_paused_process_accepts_connections_up_to_the_backlog_limit(two: Simulation) -> None:
    two.pause("b")
    probes = stream_ping(two, "a", "b", BACKLOG_MAX + 40)
    two.run(1.0)
    outcomes = [each.outcome for each in probes]
    assert outcomes.count("stalled") == BACKLOG_MAX
    assert outcomes.count("silent, timed_out") == 40
    assert two.injected["backlog_full"] >= 40
    two.resume("b")
    two.run(5.0)
    assert outcome(two) == "answered"  # the host has capacity again


class Refusals(Observer):
    """An observer that records when port-unreachable notices are sent and received."""

    def __init__(self, simulation: Simulation) -> None:
        self.simulation = simulation
        self.notices: list[tuple[float, float]] = []

    def refused(self, process: object, address: object, due: float) -> None:
        self.notices.append((self.simulation.now, due))


def refusal_count(simulation: Simulation) -> int:
    return simulation.processes["a"].engine.statistics().counters.get("packet_refused", 0)


def send(simulation: Simulation, count: int) -> None:
    """Send packets from a to b."""
    for _ in range(count):
        simulation.do("a", "send", "b", b"x")


@pytest.mark.long
def test_port_unreachable_is_limited_to_a_burst_of_six_then_one_per_second() -> None:
    simulation = cluster("a", "b", "c", detector="memberlist")  # slower to declare a failure
    simulation.run(5.0)
    watch = Refusals(simulation)
    simulation.observe(watch)
    simulation.crash("b")
    send(simulation, 20)
    simulation.run(0.01)
    assert refusal_count(simulation) == 6
    simulation.run(0.49)
    send(simulation, 20)
    simulation.run(0.01)
    assert refusal_count(simulation) == 6
    simulation.run(0.5)
    send(simulation, 20)
    simulation.run(0.01)
    assert refusal_count(simulation) == 7
    assert simulation.injected["refusal_withheld"] >= 14 + 20 + 19
    assert len(watch.notices) >= 7


def test_port_unreachable_arrives_after_one_round_trip() -> None:
    simulation = cluster("a", "b", latency=0.1)
    simulation.run(5.0)
    simulation.crash("b")
    watch = Refusals(simulation)
    simulation.observe(watch)
    before = refusal_count(simulation)
    send(simulation, 1)
    simulation.run(0.19)
    assert refusal_count(simulation) == before
    [(sent, due), *_] = watch.notices
    assert due - sent == pytest.approx(0.2)
    simulation.run(0.02)
    assert refusal_count(simulation) > before


def test_a_packet_in_flight_when_its_target_dies_causes_port_unreachable() -> None:
    simulation = cluster("a", "b", latency=0.1)
    simulation.run(1.0)
    send(simulation, 1)
    arrival = simulation.now + 0.1
    simulation.run(0.01)
    simulation.crash("b")
    watch = Refusals(simulation)
    simulation.observe(watch)
    simulation.run(0.15)
    notices = [pytest.approx(notice) for notice in watch.notices]
    assert (arrival, arrival + 0.1) in notices


def test_port_unreachable_is_delayed_while_the_return_link_is_clogged() -> None:
    simulation = cluster("a", "b")
    simulation.run(1.0)
    simulation.crash("b")
    watch = Refusals(simulation)
    simulation.observe(watch)
    simulation.links.clog([("b", "a")], simulation.now + 5.0)
    until = simulation.now + 5.0
    send(simulation, 1)
    assert watch.notices[0][1] == pytest.approx(until)


@pytest.mark.parametrize("how", ["host", "cut", "config", "loss"])
def test_port_unreachable_is_not_reported_when_undeliverable_or_disabled(how: str) -> None:
    simulation = Simulation(1)
    simulation.start("a", kernel_evidence=how != "config")
    simulation.start("b")
    simulation.join("b", "a")
    assert simulation.run_until(simulation.agree, 30.0)
    watch = Refusals(simulation)
    simulation.observe(watch)
    if how == "cut":
        simulation.links.cut([("b", "a")])
    if how == "loss":
        simulation.links.change_one("b", "a", loss=1.0)
    simulation.crash("b", host=how == "host")
    send(simulation, 20)
    simulation.run(1.0)
    assert refusal_count(simulation) == len(watch.notices) == 0


@pytest.mark.long
def test_a_stream_times_out_on_a_host_crash_but_ends_quickly_on_a_process_crash() -> None:
    errors = []
    for host in (False, True):
        simulation = cluster("a", "b")
        simulation.run(5.0)  # the streams of the join have ended
        receiver = simulation.processes["b"]
        token = simulation.command("a", "send_reliable", "b", b"x" * 1_000_000)
        assert simulation.run_until(lambda: open_streams(simulation, receiver) > 0, 1.0)
        simulation.crash("b", host=host)
        began = simulation.now
        results = simulation.processes["a"].results
        assert simulation.run_until(lambda: token in results, 60.0)
        errors.append((str(results[token].error), simulation.now - began))
    (killed, soon), (gone, late) = errors
    assert "the peer closed the connection" in killed
    assert "timed" in gone
    assert soon < 1.0 < late


@pytest.mark.long
def test_a_member_on_a_crashed_host_is_declared_failed() -> None:
    simulation = cluster("a", "b", "c")
    simulation.crash("b", host=True)
    assert simulation.run_until(simulation.agree, 60.0)
    assert simulation.processes["a"].seen(MemberFailed)
