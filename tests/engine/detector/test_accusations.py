"""When a probe carries or becomes an accusation, and what an intermediary may report."""

import pytest

from tests.engine.bench import Bench, address_of, alive
from tests.engine.detecting import (
    OTHERS,
    ROUND,
    accusations_sent,
    ack,
    force_probe,
    last_ping,
    nack,
    rechecking,
    start_probe,
    stream_fails,
    suspect_privately,
    suspect_publicly,
    watching,
)
from tests.engine.exchanging import record
from tests.engine.reaping import accept_table
from trio_gossip._model.failures import DialFailure
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Ack, Dead, IndirectPing, Nack, Ping, Suspect


def our_accusations(bench):
    """Return the accusations that the bench has sent to "x" in its own name."""
    return [each for each in bench.messages(Suspect, to="x") if each.accuser == "me"]


# -- the buddy system ----------------------------------------------------------------------------


def test_a_probe_of_an_alive_member_gives_it_nothing_to_refute():
    bench = watching("x", *OTHERS)
    start_probe(bench)
    assert not our_accusations(bench)


def test_a_probe_of_a_public_suspect_lets_it_refute():
    bench = watching("x", *OTHERS)
    suspect_publicly(bench, "x", "a")
    force_probe(bench)
    assert our_accusations(bench)


def test_a_recheck_does_not_make_a_private_suspect_raise_its_incarnation():
    bench = watching("x", *OTHERS)
    suspect_privately(bench)
    rechecking(bench)
    assert not our_accusations(bench)


# -- the private stage ---------------------------------------------------------------------------


def test_a_member_that_refutes_during_a_probe_is_not_suspected_when_the_probe_fails():
    bench = watching("x", *OTHERS)
    ping = start_probe(bench)
    bench.receive("a", alive("x", 2))
    nack(bench, ping.sequence)
    assert (bench.state("x"), bench.member("x").incarnation) == (MemberState.ALIVE, 2)


def test_an_ack_does_not_make_a_member_alive_at_an_incarnation_that_it_never_announced():
    bench = watching("x", *OTHERS)
    accept_table(bench, record("x", 4, state=1), peer="a")
    bench.wait(0.6)
    nack(bench, last_ping(bench, "x").sequence)
    bench.wait(0.3)
    ack(bench, "x")
    assert bench.state("x") is MemberState.SUSPECT
    assert accusations_sent(bench)


def test_an_isolated_member_keeps_a_closed_port_that_only_it_has_seen_private():
    bench = watching("x", *OTHERS, isolate_after=1)
    suspect_privately(bench)
    start_probe(bench, "a")  # nobody responds, so the bench is isolated before its recheck
    bench.wait(bench.config.quiet)
    stream_fails(bench, "x", DialFailure.REFUSED)
    bench.wait(4 * ROUND)
    assert not our_accusations(bench)


def test_a_member_that_stays_isolated_finally_accuses_without_a_confirmation():
    bench = watching("x", "a", isolate_after=1)
    start_probe(bench)
    bench.wait(30.0)
    assert bench.state("x") is MemberState.ALIVE
    start_probe(bench)
    bench.wait(40.0)
    assert our_accusations(bench)


# -- responding ----------------------------------------------------------------------------------


def test_a_failed_member_that_pings_is_sent_the_claim_to_refute_before_the_ack():
    bench = watching("x", "a")
    bench.receive("a", Dead(1, "x", "a"))
    bench.wait(5.0)
    bench.clear()
    bench.receive("x", Ping(7, "me", "x"))
    claim, response, *_ = (message for sent in bench.sent for message in sent.messages)
    assert (type(claim), claim.name, response) == (Dead, "x", Ack(7))


def test_an_alive_member_that_pings_is_sent_only_the_ack():
    bench = watching("x", "a")
    bench.receive("x", Ping(7, "me", "x"))
    assert [sent.messages for sent in bench.sent] == [[Ack(7)]]


def test_a_stranger_cannot_make_this_member_ping_another():
    bench = watching("x", "a")
    bench.receive("stranger", IndirectPing(7, "x", address_of("x"), "stranger", 400))
    assert not bench.sent


@pytest.mark.parametrize(("want_nack", "nacks"), [(True, 1), (False, 0)])
def test_an_intermediary_sends_a_nack_only_to_a_requester_that_wants_one(want_nack, nacks):
    bench = watching("x", "a")
    bench.receive("a", IndirectPing(7, "x", address_of("x"), "a", 400, want_nack=want_nack))
    bench.wait(0.5)
    assert len(bench.messages(Nack, to="a")) == nacks


def test_an_intermediary_whose_stream_is_blocked_still_waits_for_the_ack():
    bench = watching("x", "a")
    bench.receive("a", IndirectPing(7, "x", address_of("x"), "a", 400))
    bench.wait(0.2)
    stream_fails(bench, "x", DialFailure.UNREACHABLE)
    ack(bench, "x")
    assert bench.messages(Ack | Nack, to="a") == [Ack(7)]


def test_an_intermediary_that_cannot_ping_does_not_blame_the_target(monkeypatch):
    bench = watching("x", "a")
    monkeypatch.setattr("trio_gossip.engine._probe.OUTSTANDING_MAX", 0)
    bench.receive("a", IndirectPing(7, "x", address_of("x"), "a", 400))
    bench.wait(1.0)
    assert not bench.messages(Nack)


# -- confirmations with memberlist's rules -------------------------------------------------------


@pytest.mark.parametrize(
    ("accuser", "confirms"), [("b", True), ("a", False), ("invented", False), ("g", False)]
)
def test_only_a_further_active_accuser_confirms_a_lifeguard_suspicion(accuser, confirms):
    bench = Bench(detector="memberlist")
    bench.know("x", *OTHERS)
    bench.receive("a", Dead(1, "g", "a"), Suspect(1, "x", "a"))
    bench.receive("c", Suspect(1, "x", accuser))
    assert bench.count("suspicion_confirmed") == confirms
