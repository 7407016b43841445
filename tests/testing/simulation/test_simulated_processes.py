"""Tests of simulated processes that cannot run, and of streams between processes."""

from __future__ import annotations

import pytest

from tests.testing.simulation.forming import cluster
from tests.testing.simulation.open_streams import open_streams
from trio_gossip import Address
from trio_gossip._model.events import MemberFailed, MemberLeft, MessageReceived
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import Ack, Ping, Suspect
from trio_gossip.testing import Observer

CODEC = NativeCodec()


# -- processes --------------------------------------------------------------------------


@pytest.mark.long
def test_a_resumed_process_receives_queued_packets_at_once_and_counts_a_stall() -> None:
    simulation = cluster("a", "b", "c")
    seen: list[float] = []

    class Watch(Observer):
        def arrived(self, process: object, data: bytes, source: Address) -> None:
            if process.name == "a":
                seen.append(simulation.now)

    simulation.observe(Watch())
    simulation.pause("a")
    simulation.run(3.0)
    assert not seen
    assert simulation.processes["a"].packets_waiting > 0
    simulation.resume("a")
    resumed = simulation.now
    simulation.run(0.0)
    assert seen
    assert set(seen) == {resumed}
    assert simulation.processes["a"].engine.statistics().stalls == 1
    simulation.run(30.0)
    assert simulation.agree()


def test_a_resumed_process_receives_pings_before_gossip() -> None:
    simulation = cluster("a", "b")
    seen: list[bytes] = []

    class Watch(Observer):
        def arrived(self, process: object, data: bytes, source: Address) -> None:
            seen.append(data)

    rumours = [CODEC.pack([CODEC.encode(Suspect(number, "x", "b"))]) for number in range(1, 40)]
    ping = CODEC.pack([CODEC.encode(Ping(1, "a", "b"))])
    source = simulation.processes["b"].address
    simulation.pause("a")
    for packet in [*rumours, ping]:
        simulation.inject("a", packet, source)
    simulation.observe(Watch())
    simulation.resume("a")
    simulation.run(0.0)
    assert seen == [ping, *rumours]


def test_a_full_inbox_loses_the_newest_packet() -> None:
    simulation = cluster("a", "b")
    simulation.processes["a"].inbox_limit = 2
    simulation.pause("a")
    for number in range(5):
        simulation.inject("a", CODEC.pack([CODEC.encode(Ack(number))]), Address("x", 1))
    assert simulation.injected["inbox_full"] == 3
    assert simulation.processes["a"].packets_waiting == 2


@pytest.mark.long
def test_a_slow_process_builds_no_backlog_and_the_cluster_converges() -> None:
    simulation = cluster("a", "b", "c", "d")
    simulation.slow("a", 0.02)
    simulation.run(60.0)
    assert len(simulation.processes["a"].waiting) < 10, "pending inputs must not accumulate"
    simulation.slow("a", 0.0)
    simulation.run(60.0)
    assert simulation.agree()


@pytest.mark.long
def test_a_clock_that_jumps_forward_is_a_stall_and_one_that_drifts_is_not() -> None:
    simulation = cluster("a", "b", "c")
    simulation.skew("a", rate=1.01)
    simulation.run(30.0)
    statistics = simulation.processes["a"].engine.statistics()
    assert statistics.stalls == 0
    assert simulation.processes["a"].clock(simulation.now) > simulation.now
    simulation.skew("a", jump=20.0)
    simulation.run(30.0)
    assert simulation.processes["a"].engine.statistics().stalls == 1
    assert simulation.agree()
    assert not simulation.processes["b"].seen(MemberFailed)


def test_a_crash_fails_joins_to_the_process_and_frees_its_address() -> None:
    simulation = cluster("a", "b")
    simulation.crash("b")
    token = simulation.join("a", "b")[0]
    simulation.run(1.0)
    assert simulation.processes["a"].results[token].error is not None
    simulation.start("b")
    with pytest.raises(ValueError, match="already running"):
        simulation.start("b")
    with pytest.raises(ValueError, match="is already listening at"):
        simulation.start("c", address=Address("h-b", 7946))
    with pytest.raises(ValueError, match="not running"):
        simulation.crash("nobody")


def test_a_leaving_process_exits_and_is_seen_as_left_not_failed() -> None:
    simulation = cluster("a", "b", "c")
    simulation.leave("c")
    assert simulation.run_until(lambda: "c" not in simulation.processes, 10.0)
    assert simulation.run_until(simulation.agree, 1.0)
    assert simulation.processes["a"].seen(MemberLeft)
    assert not simulation.processes["a"].seen(MemberFailed)


def test_a_wrong_wall_clock_gives_a_low_first_incarnation() -> None:
    simulation = cluster("a", "b")
    before = simulation.crash("b").first_incarnation
    simulation.wall_offset = -1000.0
    assert simulation.start("b").first_incarnation < before


# -- streams ----------------------------------------------------------------------------


def test_a_reliable_message_arrives_whole_and_in_order() -> None:
    simulation = cluster("a", "b")
    payload = bytes(range(256)) * 2000
    token = simulation.command("a", "send_reliable", "b", payload)
    simulation.run(5.0)
    assert simulation.processes["a"].results[token].error is None
    assert [event.payload for event in simulation.processes["b"].seen(MessageReceived)] == [payload]
    assert open_streams(simulation, simulation.processes["a"]) == 0


@pytest.mark.long
@pytest.mark.parametrize("fault", ["dial_refuse", "dial_hang", "stream_cut"])
def test_a_stream_fault_is_reported_and_leaves_no_stream_open(fault: str) -> None:
    simulation = cluster("a", "b")
    simulation.links.change(**{fault: 1.0})
    token = simulation.command("a", "send_reliable", "b", b"x" * 10_000)
    simulation.run(60.0)
    assert simulation.processes["a"].results[token].error is not None
    assert simulation.injected[fault] >= 1
    simulation.links.change(**{fault: 0.0})
    simulation.run(12.0)  # let any streams that the engines opened meanwhile finish
    for process in simulation.processes.values():
        assert open_streams(simulation, process) == 0


@pytest.mark.long
def test_a_stream_interrupted_by_a_cut_fails_even_after_the_link_heals() -> None:
    simulation = cluster("a", "b")
    token = simulation.command("a", "send_reliable", "b", b"x" * 1_000_000)
    receiver = simulation.processes["b"]
    assert simulation.run_until(lambda: open_streams(simulation, receiver) > 0, 1.0)
    simulation.links.cut([("a", "b")])
    simulation.run(0.5)
    assert simulation.injected["stream_stall"] > 0
    simulation.links.heal()
    simulation.run(120.0)
    assert simulation.processes["a"].results[token].error is not None
    assert not simulation.processes["b"].seen(MessageReceived)
    assert simulation.agree()


@pytest.mark.long
def test_connecting_over_a_cut_link_hangs_until_the_timeout() -> None:
    simulation = cluster("a", "b", "c")
    simulation.links.cut([("a", "b")])
    began = simulation.now
    token = simulation.command("a", "send_reliable", "b", b"x")
    results = simulation.processes["a"].results
    assert simulation.run_until(lambda: token in results, 60.0)
    assert results[token].error is not None
    assert simulation.now - began > 1.0
