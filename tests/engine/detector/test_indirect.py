"""Second-hand suspicions, late nacks, and indirect probes on behalf of other members."""

import pytest

from tests.engine.bench import Bench, address_of
from tests.engine.detecting import (
    REFUSED,
    SILENT,
    STALLED,
    assert_idle,
    is_suspected,
    last_ping,
    nack,
    ping_reqs_of,
    refuse_packet,
    sequence_of,
    start_probe,
    stream_connects,
    stream_fails,
    streams_to,
    suspicion_of,
    watching,
)
from tests.engine.exchanging import record
from tests.engine.reaping import accept_table
from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import DialFailure
from trio_gossip.codec.messages import Ack, Dead, IndirectPing, Nack, Ping, StreamAck, Suspect
from trio_gossip.engine._probe import FINISHED_MAX

# -- second-hand suspicions -------------------------------------------------------------


def receive_entry(bench, name, state, incarnation=1):
    """Receive a peer's table that lists member ``name`` in ``state``."""
    accept_table(bench, record(name, incarnation, state=state), peer="a")


@pytest.mark.parametrize("state", [1, 2])
def test_a_suspect_or_failed_entry_in_a_peer_table_starts_a_probe(state):
    bench = watching("x", "a", "b")
    receive_entry(bench, "x", state)
    assert last_ping(bench, "x").target == "x"
    assert not bench.messages(IndirectPing), "the probe must start with a direct ping only"
    assert not is_suspected(bench, "x")
    bench.receive("x", Ack(last_ping(bench, "x").sequence))
    assert_idle(bench)


def test_a_failed_second_hand_probe_suspects_at_the_higher_incarnation():
    bench = watching("x", "a", "b")
    receive_entry(bench, "x", 2, incarnation=4)
    bench.wait(0.6)
    nack(bench, last_ping(bench, "x").sequence)
    assert suspicion_of(bench, "x").incarnation == 4
    assert not suspicion_of(bench, "x").private, "others already suspect the member"


@pytest.mark.parametrize(
    ("name", "state", "incarnation"),
    [("ghost", 1, 1), ("me", 2, 99), ("x", 3, 1), ("old", 2, 1), ("x", 2, 2**50), ("gone", 2, 3)],
)
def test_inapplicable_entries_in_a_peer_table_start_no_probe(name, state, incarnation):
    bench = watching("x", "a", "gone")
    bench.know("old", incarnation=5)
    bench.receive("a", Dead(1, "gone", "a"))
    bench.clear()
    receive_entry(bench, name, state, incarnation)
    assert not bench.messages(Ping)


def test_second_hand_probes_are_bounded_but_every_suspect_is_notified():
    names = [f"n{number}" for number in range(40)]
    bench = watching(*names)
    accept_table(bench, *(record(name, state=1) for name in names), peer="n0")
    assert bench.count("looks") == 32
    assert bench.count("looks_full") == 8
    accused = [message.name for message in bench.messages(Suspect)]
    assert sorted(accused) == sorted(names), "every suspect must be sent its accusation"
    assert len({ping.target for ping in bench.messages(Ping)}) == 32


def test_a_second_hand_probe_carries_the_accusation_with_the_ping():
    # Otherwise the member acks without learning that others consider this incarnation dead.
    bench = watching("x", "a", "b")
    receive_entry(bench, "x", 2)
    (packet,) = [sent for sent in bench.sent if any(isinstance(m, Ping) for m in sent.messages)]
    assert Suspect(1, "x", "me") in packet.messages


def test_a_refuted_second_hand_accusation_is_not_resent():
    # Its acks are lost, but peers relay its refutation, so pings must stop carrying the accusation.
    bench = watching("x", "a", "b")
    receive_entry(bench, "x", 2)
    bench.know("x", incarnation=2)
    bench.clear()
    bench.wait(0.6)
    assert len(bench.messages(Ping, to="x")) > 1, "the probe must continue"
    assert not bench.messages(Suspect, to="x")


def test_a_member_already_being_probed_is_sent_only_the_accusation():
    bench = watching("x", "a", "b")
    start_probe(bench, "x")
    bench.clear()
    receive_entry(bench, "x", 2)
    assert bench.messages(Suspect) == [Suspect(1, "x", "me")]
    assert not bench.messages(Ping)


def test_no_second_hand_probe_starts_after_a_leave():
    bench = watching("x", "a", "b")
    bench.do("leave", token=1)
    bench.clear()
    receive_entry(bench, "x", 1)
    assert not bench.messages(Ping)


def test_an_icmp_error_starts_no_probe_at_the_round_limit(monkeypatch):
    monkeypatch.setattr("trio_gossip.engine._detector.scheduler.ROUNDS_MAX", 1)
    bench = watching("x", "y", "a")
    start_probe(bench, "x")
    bench.clear()
    refuse_packet(bench, "y")
    assert not bench.sent
    assert bench.count("looks_full") == 1


# -- late nacks -------------------------------------------------------------------------


def test_a_nack_after_the_ack_is_counted_as_late_not_unexpected():
    bench = watching("x", "a", "b", "c")
    ping = start_probe(bench)
    bench.receive("x", Ack(ping.sequence))
    nack(bench, ping.sequence)
    assert bench.count("nack_late") == 3
    assert bench.count("nack_unexpected") == 0
    bench.receive("a", Nack(ping.sequence ^ 1))
    assert bench.count("nack_unexpected") == 1


def test_a_nack_for_a_relayed_ping_is_counted_as_unexpected():
    bench = watching("x", "a", "b", "c")
    bench.receive("a", IndirectPing(7, "x", address_of("x"), "a", 400))
    relayed = last_ping(bench, "x").sequence
    bench.receive("x", Nack(relayed))
    bench.receive("x", Ack(relayed))
    bench.receive("x", Nack(relayed))
    assert bench.count("nack_unexpected") == 2
    assert not bench.count("nack_late")


@pytest.mark.long
def test_the_history_of_finished_probes_is_bounded():
    bench = watching("x", "a")
    sequences = []
    for _ in range(FINISHED_MAX + 1):
        ping = start_probe(bench)
        sequences.append(sequence_of(ping_reqs_of(bench, ping.sequence)[0]))
        bench.receive("x", Ack(ping.sequence))
        bench.wait(0.1)
        bench.clear()
    bench.receive("a", Nack(sequences[0]))
    assert bench.count("nack_unexpected") == 1
    bench.receive("a", Nack(sequences[1]))
    assert bench.count("nack_late") == 1


# -- acting as an intermediary ----------------------------------------------------------


def acting_as_intermediary(budget=1000, **changes):
    """Return a bench that has received a ping-req for "x" from "a", and the ping that it sent."""
    bench = watching("x", "a", "b", **changes)
    bench.receive("a", IndirectPing(7, "x", address_of("x"), "a", budget))
    return bench, last_ping(bench, "x")


def test_an_intermediary_pings_twice_and_opens_a_stream_before_it_nacks():
    bench, _ = acting_as_intermediary()
    bench.wait(0.39)
    assert len(bench.messages(Ping, to="x")) == 1
    bench.wait(0.02)
    assert len(bench.messages(Ping, to="x")) == 2
    assert len(streams_to(bench, "x")) == 1
    bench.wait(0.38)
    assert not bench.messages(Nack)
    bench.wait(0.02)
    assert bench.messages(Nack, to="a") == [Nack(7, SILENT)]
    assert_idle(bench)


@pytest.mark.parametrize("heeded", [True, False])
def test_an_intermediary_reports_kernel_evidence_in_its_nack(heeded):
    for failure, connects, found in (
        (DialFailure.REFUSED, False, REFUSED),
        (DialFailure.TIMED_OUT, False, SILENT),
        (DialFailure.RESET, True, STALLED),
        (None, True, STALLED),
    ):
        bench, _ = acting_as_intermediary(kernel_evidence=heeded)
        bench.wait(0.5)
        if connects:
            stream_connects(bench, "x")
        if failure is not None:
            stream_fails(bench, "x", failure)
        if failure is DialFailure.REFUSED:
            assert bench.messages(Nack), "a closed port must be reported immediately"
        bench.wait(0.5)
        assert bench.messages(Nack, to="a") == [Nack(7, found if heeded else SILENT)]
        assert_idle(bench)


def test_an_intermediary_forwards_a_stream_ack():
    bench, _ = acting_as_intermediary()
    bench.wait(0.5)
    exchange = stream_connects(bench, "x")
    (ping,) = bench.frames_sent(exchange)
    bench.frames(exchange, StreamAck(ping.sequence))
    assert bench.messages(Ack, to="a") == [Ack(7)]
    assert_idle(bench)


def test_an_icmp_error_makes_an_intermediary_retry_early_only_once():
    bench, _ = acting_as_intermediary()
    refuse_packet(bench, "b")
    assert not streams_to(bench, "x")
    bench.do("packet_refused", address_of("x"))
    assert len(streams_to(bench, "x")) >= 1
    before = len(bench.messages(Ping, to="x"))
    bench.do("packet_refused", address_of("x"))
    assert len(bench.messages(Ping, to="x")) == before


def test_an_intermediary_remembers_its_nack_for_a_minute():
    bench, _ = acting_as_intermediary()
    recently_nacked = bench.engine._components.responder.recently_nacked
    assert not recently_nacked("x")
    bench.wait(1.0)
    assert recently_nacked("x")
    bench.receive("a", Suspect(1, "x", "a", others=(("me", 0),)))
    assert not bench.count("accuser_is_me")
    assert list(suspicion_of(bench, "x").found) == ["a"], "our own nack must not confirm"
    bench.wait(60.0)
    bench.know("later")
    assert not recently_nacked("x")


def test_the_set_of_recently_nacked_members_is_bounded(monkeypatch):
    monkeypatch.setattr("trio_gossip.engine._detector.responder.NACKED_MAX", 2)
    bench = watching("x", "y", "z", "a")
    for number, name in enumerate(("x", "y", "x", "z")):
        bench.receive("a", IndirectPing(number, name, address_of(name), "a", 10))
        bench.wait(0.1)
    relay = bench.engine._components.responder
    assert [relay.recently_nacked(name) for name in ("x", "y", "z")] == [True, False, True]


def test_an_intermediary_without_stream_pings_nacks_in_time():
    bench, _ = acting_as_intermediary(stream_pings=False)
    bench.wait(0.81)
    assert bench.messages(Nack, to="a") == [Nack(7)]
    assert_idle(bench)


# -- limits on requesters, timing and concurrency ---------------------------------------


def test_an_intermediary_pings_only_members_at_their_known_address():
    bench = Bench()
    bench.know("asker", "target")
    bench.clear()
    victim = Address("h-victim", 9)
    bench.receive("asker", IndirectPing(1, "target", address_of("target"), "asker", 500))
    bench.receive("asker", IndirectPing(2, "nobody", victim, "asker", 500))
    bench.receive("asker", IndirectPing(3, "me", address_of("me"), "asker", 500))
    bench.receive(victim, IndirectPing(4, "target", address_of("target"), "asker", 500))
    assert {sent.address for sent in bench.sent} == {address_of("target"), address_of("asker")}
    assert bench.messages(Nack) == [Nack(2)], "an unknown target must get a nack"
    assert bench.count("relay_refused") == 1, "a request from another address must not be refused"


@pytest.mark.parametrize("want_nack", [True, False])
def test_a_ping_req_with_the_wrong_target_address_is_not_relayed(want_nack):
    # One member believes a forged address change. If its intermediaries pinged the name at the real
    # address and forwarded the acks, it would never suspect its entry, and would keep the wrong
    # address permanently.
    bench = Bench()
    bench.know("asker", "target")
    bench.clear()
    request = IndirectPing(1, "target", Address("h-forged", 9), "asker", 500, want_nack)
    bench.receive("asker", request)
    assert {sent.address for sent in bench.sent} <= {address_of("asker")}
    assert bench.messages(Nack, to="asker") == [Nack(1)] * want_nack
    assert bench.count("relay_elsewhere") == 1
    bench.wait(1.0)
    assert len(bench.messages(Nack)) == want_nack


@pytest.mark.long
def test_the_number_of_relayed_pings_is_bounded():
    bench = Bench()
    requesters = [f"asker{number}" for number in range(20)]
    bench.know("target", *requesters)
    for requester in requesters:
        for number in range(20):
            request = IndirectPing(number, "target", address_of("target"), requester, 600_000)
            bench.receive(requester, request)
    assert bench.count("relay_refused") == 400 - 256, "the limits are 16 per requester, 256 in all"
    bench.answer("target", *requesters)
    bench.wait(8.1)
    bench.receive(
        requesters[0], IndirectPing(1, "target", address_of("target"), requesters[0], 500)
    )
    assert bench.count("relay_refused") == 400 - 256, "a long budget must not hold a slot"
