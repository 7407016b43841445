"""The quiet time of a suspicion: the suspect is reprobed privately, then accused or cleared."""

from itertools import pairwise

import pytest

from tests.engine.bench import alive
from tests.engine.detecting import (
    OTHERS,
    REFUSED,
    ROUND,
    SILENT,
    STALLED,
    accusations_sent,
    accuse,
    ack,
    assert_idle,
    is_suspected,
    nack,
    ping_reqs_of,
    probe_targets,
    rechecking,
    recovered,
    sequence_of,
    start_probe,
    stream_connects,
    stream_fails,
    suspect_privately,
    suspicion_of,
    timers,
    watching,
)
from trio_gossip._model.addresses import Address
from trio_gossip._model.events import MemberFailed, MemberLeft, MemberSuspected, Reason
from trio_gossip._model.failures import DialFailure
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Ack, Alive, Dead, Nack, Ping, Suspect
from trio_gossip.engine._detector.probe_round import ProbeRound
from trio_gossip.engine._detector.reprobe import Reprobe

# -- private probing -------------------------------------------------------------------------------


def test_a_private_suspicion_emits_an_event_but_is_not_gossiped():
    bench = watching("x", *OTHERS)
    suspect_privately(bench)
    (event,) = bench.seen(MemberSuspected)
    assert (event.reason, event.member.state) == (Reason.PROBE_FAILED, MemberState.SUSPECT)
    assert [step for step, _ in event.steps] == ["probed", "suspected"]
    bench.clear()
    bench.wait(1.99)
    assert bench.messages(Ping, to="x")
    assert not bench.messages(Suspect), "not even the suspect may be sent the accusation"
    assert not bench.engine.statistics().membership_queue


def test_others_see_a_private_suspect_as_alive():
    bench = watching("x", *OTHERS)
    suspect_privately(bench)
    parts = bench.engine._components
    assert bench.state("x") is MemberState.SUSPECT
    assert parts.merge.shown(bench.member("x")).state is MemberState.ALIVE
    assert parts.merge.shown(bench.member("a")) == bench.member("a")
    claim = parts.buckets._claim_builder.current_claim("x")
    assert isinstance(claim, Alive)
    assert claim.incarnation == 1


def test_a_private_suspect_is_pinged_five_times_in_the_quiet_time():
    bench = watching("x", *OTHERS)
    suspect_privately(bench)
    bench.clear()
    began = bench.now
    ping_times = []
    while bench.now < began + 1.99:
        bench.wait(min(0.05, began + 1.99 - bench.now))
        ping_times += [round(bench.now - began, 2) for _ in bench.messages(Ping, to="x")]
        bench.clear()
    assert ping_times == pytest.approx([0.25, 0.5, 0.75, 1.25, 1.75], abs=0.051)


def test_one_ack_clears_a_private_suspicion_without_gossip():
    bench = watching("x", *OTHERS)
    suspect_privately(bench)
    bench.wait(0.3)
    ack(bench, "x")
    assert recovered(bench) == [Reason.ANSWERED]
    assert bench.member("x").incarnation == 1
    bench.wait(10.0)
    assert not accusations_sent(bench)
    assert_idle(bench)


def test_the_scheduler_does_not_probe_a_private_suspect():
    bench = watching("x", "a", "b", "c")
    suspect_privately(bench)
    bench.answer("a", "b", "c")
    scheduler = bench.engine._components.detector
    context = bench.engine._context
    for _ in range(20):
        entry = context.table.next_in_walk(scheduler._is_scan_target, context.rng)
        assert entry.member.name in "abc"
    scheduler.probe_now(context.table.get("x"), 1)
    assert not probe_targets(bench, ProbeRound)


# -- reasons to publish a suspicion immediately ----------------------------------------------------


def test_a_failed_probe_of_a_public_suspect_skips_the_private_stage():
    bench = watching("x", *OTHERS)
    ping = start_probe(bench)
    bench.receive("g", accuse("x", "g"))
    names = nack(bench, ping.sequence)
    suspicion = suspicion_of(bench, "x")
    assert not suspicion.private
    assert set(suspicion.found) == {"g", "me", *names}
    assert suspicion.patience == 0.0, "an accuser must not wait longer than the timeout"
    assert "x" in probe_targets(bench, Reprobe)


def test_an_accusation_by_others_makes_a_private_suspicion_public():
    bench = watching("x", *OTHERS)
    suspect_privately(bench)
    bench.wait(1.0)
    bench.receive("g", accuse("x", "g", evidence=REFUSED))
    suspicion = suspicion_of(bench, "x")
    assert not suspicion.private
    assert suspicion.found["g"] is REFUSED
    bench.wait(0.1)
    accusation = accusations_sent(bench)[0]
    assert accusation.accuser == "me"
    assert 950 < accusation.age < 1150, "the age must include the time spent in private"
    assert dict(accusation.others)["g"] == REFUSED


def test_a_higher_accusation_replaces_a_private_suspicion():
    bench = watching("x", *OTHERS)
    suspect_privately(bench)
    bench.receive("g", accuse("x", "g", incarnation=3))
    suspicion = suspicion_of(bench, "x")
    assert (suspicion.incarnation, list(suspicion.found)) == (3, ["g"])
    assert not bench.engine._components.claims.policy._private_count
    assert not probe_targets(bench, Reprobe), "this incarnation has not been probed"


def test_refused_evidence_is_gossiped_immediately():
    bench = watching("x", *OTHERS)
    ping = start_probe(bench)
    stream_fails(bench, "x", DialFailure.REFUSED)
    intermediary = ping_reqs_of(bench, ping.sequence)[0]
    bench.receive(intermediary.address, Nack(sequence_of(intermediary), int(REFUSED)))
    assert not suspicion_of(bench, "x").private
    bench.wait(0.1)
    assert {each.age for each in accusations_sent(bench)} == {0}


# -- the end of the quiet time ---------------------------------------------------------------------


def test_the_second_round_uses_new_intermediaries_after_the_quiet_time():
    bench = watching("x", *OTHERS)
    first = nack(bench, start_probe(bench).sequence)
    began = bench.now
    ping = rechecking(bench)
    assert bench.now - began == pytest.approx(2.0)
    second = nack(bench, ping.sequence, missing=3)
    assert len(second) == 3
    assert not set(first) & set(second)


def test_a_reconfirmed_suspicion_is_gossiped_with_its_age():
    bench = watching("x", *OTHERS)
    suspect_privately(bench)
    nack(bench, rechecking(bench).sequence)
    suspicion = suspicion_of(bench, "x")
    assert not suspicion.private
    assert len(suspicion.found) == 5, "three accusers count, and two are spares"
    bench.clear()
    bench.wait(0.1)
    (accusation, *_) = accusations_sent(bench)
    assert 2000 <= accusation.age < 2100
    bench.wait(0.9)
    assert bench.messages(Suspect, to="x"), (
        "the suspect must be sent the accusation within a second"
    )
    began = suspicion.started
    bench.wait(2.1)
    (event,) = bench.seen(MemberFailed)
    steps = dict(event.steps)
    assert steps["suspected"] == pytest.approx(4.0), "the timeout must include the quiet time"
    assert bench.now - began >= 4.0
    assert steps["probed"] >= steps["suspected"] > steps["told"] > steps["final_ping"] > 0


def test_an_ack_in_the_second_round_clears_the_suspicion():
    bench = watching("x", *OTHERS)
    suspect_privately(bench)
    ping = rechecking(bench)
    bench.receive(ping_reqs_of(bench, ping.sequence)[0].address, Ack(ping.sequence))
    assert recovered(bench) == [Reason.ANSWERED]
    bench.wait(10.0)
    assert_idle(bench)
    assert not accusations_sent(bench)


def test_the_ping_rate_is_reset_when_a_suspicion_becomes_public():
    bench = watching("x", *OTHERS)
    suspect_privately(bench, "x", STALLED)
    nack(bench, rechecking(bench).sequence, STALLED)
    bench.clear()
    bench.wait(3.4)
    assert len(bench.messages(Ping, to="x")) == 6, "private pings must not lower the rate"


def test_an_accusation_by_others_ends_the_second_round():
    bench = watching("x", *OTHERS)
    suspect_privately(bench)
    ping = rechecking(bench)
    bench.receive("g", Suspect(1, "x", "g"))
    assert not suspicion_of(bench, "x").private
    nack(bench, ping.sequence)
    assert bench.count("nack_late") == 3, "the second round must have ended"
    assert not probe_targets(bench, ProbeRound)


def test_a_suspicion_is_cleared_after_three_unconfirmed_rounds():
    bench = watching("x", *OTHERS, isolate_after=64)
    suspect_privately(bench)
    rounds = []
    for _ in range(3):
        rechecking(bench)
        rounds.append(bench.now)
        bench.wait(3 * ROUND)
    assert [b - a for a, b in pairwise(rounds)] == pytest.approx([4.0, 4.0], abs=1.2), (
        "each round must have three stages of ping-reqs, with a second between rounds"
    )
    bench.wait(20.0)
    assert recovered(bench) == [Reason.UNCONFIRMED]
    assert not accusations_sent(bench)
    assert_idle(bench)


def test_a_full_probe_table_leaves_the_second_round_unconfirmed(monkeypatch):
    bench = watching("x", *OTHERS)
    suspect_privately(bench)
    monkeypatch.setattr("trio_gossip.engine._probe.OUTSTANDING_MAX", 0)
    bench.wait(10.0)
    assert recovered(bench) == [Reason.UNCONFIRMED]
    assert bench.count("questions_full") >= 3
    assert_idle(bench)


def test_the_gossiped_age_is_capped_at_the_quiet_time_plus_one_round():
    """A higher age would let peers fail a member half a second after the first accusation."""
    bench = watching("x", *OTHERS, isolate_after=64)
    suspect_privately(bench)
    for _ in range(2):
        rechecking(bench)
        bench.wait(3 * ROUND)
    ping = rechecking(bench)
    assert bench.now - suspicion_of(bench, "x").started > 8.0
    nack(bench, ping.sequence)
    bench.clear()
    bench.wait(0.05)
    assert 4000 <= accusations_sent(bench)[0].age < 4100, (
        "the cap is 2 s of quiet time plus four timeouts"
    )


def test_a_refutation_clears_a_private_suspicion_and_resets_its_age():
    """If the age kept growing, the next suspicion would be reported as far too old."""
    bench = watching("x", *OTHERS)
    suspect_privately(bench)
    bench.wait(1.5)
    bench.receive("g", alive("x", 2))
    assert recovered(bench) == [Reason.REFUTED]
    assert_idle(bench)
    bench.wait(30.0)
    began = bench.now
    suspect_privately(bench)
    assert suspicion_of(bench, "x").started == began
    nack(bench, rechecking(bench).sequence)
    bench.clear()
    bench.wait(0.05)
    assert 2000 <= accusations_sent(bench)[0].age < 2100


# -- other ways for a private suspicion to end -----------------------------------------------------


@pytest.mark.parametrize("rechecked", [False, True])
@pytest.mark.parametrize("end", ["dead", "goodbye", "alive", "moved", "leave"])
def test_an_ended_private_suspicion_leaves_no_timers_or_probes(end, rechecked):
    bench = watching("x", *OTHERS)
    suspect_privately(bench)
    if rechecked:
        rechecking(bench)
    new = Address("h-new", 1)
    if end == "dead":
        bench.receive("g", Dead(1, "x", "g"))
        assert bench.seen(MemberFailed)
    elif end == "goodbye":
        bench.receive("g", Dead(1, "x", "x"))
        assert bench.seen(MemberLeft)
    elif end == "alive":
        bench.receive("x", alive("x", 2))
        assert recovered(bench) == [Reason.REFUTED]
    elif end == "moved":
        bench.receive("g", alive("x", 2, address=new, vouched_by="g"))
        assert recovered(bench) == [Reason.TAKEOVER]
        assert bench.member("x").address == new
    else:
        bench.do("leave", token=1)
        assert recovered(bench) == [Reason.UNCONFIRMED]
        bench.wait(0.2)
        bench.do("leave", token=2)
        bench.wait(20.0)
    assert not timers(bench, "suspicion")
    assert not probe_targets(bench, Reprobe)
    assert_idle(bench)
    bench.wait(30.0)


def test_the_number_of_private_suspicions_is_bounded(monkeypatch):
    monkeypatch.setattr("trio_gossip.engine._detector.tracker.PRIVATE_MAX", 1)
    bench = watching("x", "y", *OTHERS)
    suspect_privately(bench, "x")
    nack(bench, start_probe(bench, "y").sequence)
    assert not is_suspected(bench, "y")
    assert bench.count("private_full") == 1
    bench.wait(0.3)
    ack(bench, "x")
    suspect_privately(bench, "y")


def test_a_stream_connecting_in_the_second_round_is_stalled_evidence():
    bench = watching("x", *OTHERS)
    suspect_privately(bench)
    ping = rechecking(bench)
    stream_connects(bench, "x")
    nack(bench, ping.sequence)
    assert suspicion_of(bench, "x").evidence is STALLED
    assert suspicion_of(bench, "x").due - suspicion_of(bench, "x").started == pytest.approx(10.0)


@pytest.mark.parametrize(
    ("evidence", "helpers", "is_accuser", "is_scanned"),
    [
        (STALLED, 2, True, False),
        (STALLED, 1, True, True),
        (STALLED, 2, False, True),
        (SILENT, 2, True, True),
    ],
    ids=["confirmed stall", "unconfirmed", "not an accuser", "silent"],
)
def test_the_scan_skips_only_a_confirmed_stall_that_this_member_reprobes(
    evidence, helpers, is_accuser, is_scanned
):
    bench = watching("x", *OTHERS, quiet=0.0, helpers=helpers)
    if is_accuser:
        nack(bench, start_probe(bench).sequence, evidence)
    else:
        bench.receive(OTHERS[0], accuse("x", *OTHERS[:3], evidence=evidence))
    scheduler, entry = bench.engine._components.detector, bench.engine._context.table.get("x")
    assert not suspicion_of(bench, "x").private
    assert scheduler._is_scan_target(entry) == is_scanned
    assert ("x" in probe_targets(bench, Reprobe)) or not is_accuser
