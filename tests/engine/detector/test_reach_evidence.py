"""What the reachability check takes as evidence, and whom a member dials back."""

import attrs

from tests.engine.bench import alive
from tests.engine.detecting import ack, start_probe, stream_connects, watching
from tests.engine.detector.reaching import (
    BOTH,
    NEITHER,
    own_request,
    reaching,
    remarks,
    report_trials,
)
from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import DialFailure, Reached
from trio_gossip.codec.messages import Ack, Ping, StreamAck
from trio_gossip.engine._detector.reachability import CHECK_INTERVAL_MAX
from trio_gossip.engine._turn.health import MEMBER_STREAK

NEIGHBOUR = Address("h-me", 8000)
LONG_ADDRESS = Address("h-" + "long" * 20, 7946)


def ack_only_by_stream(bench, name):
    """Make a member ack enough probes by stream that its datagrams count as blocked."""
    bench.wait(0.5)  # an ICMP error starts no probe of a member that has just joined
    for _ in range(MEMBER_STREAK):
        start_probe(bench, name)
        exchange = stream_connects(bench, name)
        [stream_ping] = bench.frames_sent(exchange)
        bench.frames(exchange, StreamAck(stream_ping.sequence))


def receive_traffic(bench, seconds, *, source="a", streams=False):
    """Receive a ping every two seconds, and optionally a stream."""
    for number in range(seconds // 2):
        bench.receive(source, Ping(number, "me", "a"))
        if streams:
            bench.do("exchange_failed", bench.accept("a"), DialFailure.OTHER)
        bench.wait(2.0)


def with_neighbour(*names):
    """Return a bench that also knows a member on its own host."""
    bench = reaching(*names)
    bench.receive(NEIGHBOUR, alive("neighbour", address=NEIGHBOUR))
    return bench


# -- our own reachability ------------------------------------------------------------------------


def test_a_member_that_gets_pings_streams_and_acks_asks_for_no_dial_back():
    bench = reaching("a")
    bench.wait(0.5)
    start_probe(bench, "a")
    ack(bench, "a")
    receive_traffic(bench, 10, streams=True)
    assert bench.engine.reached is Reached.YES
    assert not bench.count("reach_asked")


def test_pings_that_still_arrive_do_not_hide_that_our_datagrams_are_blocked():
    bench = reaching("a")
    ack_only_by_stream(bench, "a")
    receive_traffic(bench, 90, streams=True)
    assert bench.engine.reached is Reached.STREAMS


def test_a_lack_of_streams_is_no_problem_while_datagrams_work():
    bench = reaching("a")
    receive_traffic(bench, 120)
    assert not remarks(bench)


def test_the_time_without_peers_does_not_count_as_time_without_inbound_streams():
    bench = reaching()
    bench.wait(49.0)  # just after a check, and at the longest interval
    bench.know("a")
    ack_only_by_stream(bench, "a")
    bench.wait(2 * CHECK_INTERVAL_MAX)
    assert bench.engine.reached is Reached.UNKNOWN
    bench.wait(CHECK_INTERVAL_MAX)
    assert bench.engine.reached is Reached.NO


def test_pings_from_our_own_host_do_not_hide_a_firewall():
    bench = with_neighbour("a")
    for _ in range(3):
        report_trials(bench, NEITHER)
        receive_traffic(bench, 2, source=NEIGHBOUR)
    assert bench.engine.reached is Reached.NO


def test_in_a_cluster_on_one_host_pings_spare_further_dial_backs():
    bench = with_neighbour()
    report_trials(bench, BOTH)
    receive_traffic(bench, 70, source=NEIGHBOUR)
    assert bench.count("reach_asked") == 1


def test_a_cluster_on_one_host_still_finds_an_unreachable_member():
    bench = with_neighbour()
    report_trials(bench, NEITHER, rounds=3)
    assert bench.engine.reached is Reached.NO


def test_no_address_is_suggested_if_the_intermediaries_disagree():
    bench = reaching("a", "b")
    trials = [attrs.evolve(NEITHER, seen=Address(host, 1)) for host in ("h-one", "h-other")]
    report_trials(bench, *trials, rounds=3)
    [warning] = remarks(bench)
    assert "its packets come from" not in warning


# -- dialling a peer back ------------------------------------------------------------------------


def test_a_member_does_not_dial_itself_back():
    bench = watching("a")
    bench.receive("a", own_request("me"))
    assert not bench.sent


def test_one_source_gets_one_dial_back_at_a_time():
    bench = watching("a")
    bench.receive("a", own_request("a"), own_request("a", sequence=8))
    assert len(bench.messages(Ping)) == 1


def test_only_a_member_gets_a_report_that_is_larger_than_its_request():
    bench = watching("a")
    bench.receive(LONG_ADDRESS, own_request("a"))
    bench.wait(1.0)
    assert not bench.sent
    bench.receive(LONG_ADDRESS, alive("gateway", address=LONG_ADDRESS))
    bench.receive(LONG_ADDRESS, own_request("a"))
    bench.wait(1.0)
    assert bench.messages(Ack, to=LONG_ADDRESS)


def test_a_member_that_cannot_ping_does_not_report_the_requester_as_unreachable(monkeypatch):
    bench = watching("a")
    monkeypatch.setattr("trio_gossip.engine._probe.OUTSTANDING_MAX", 0)
    bench.receive("a", own_request("a"))
    bench.wait(1.0)
    assert not bench.messages(Ack, to="a")
