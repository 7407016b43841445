"""Probe rounds: the pings sent, the responses, and what speeds up or ends a round."""

import pytest

from tests.engine.bench import Bench, address_of, alive
from tests.engine.detecting import (
    CALM,
    REFUSED,
    ROUND,
    SILENT,
    STALLED,
    assert_idle,
    force_probe,
    is_suspected,
    nack,
    ping_reqs_of,
    probe_targets,
    probing,
    refuse_packet,
    sequence_of,
    start_probe,
    stream_connects,
    stream_fails,
    streams_to,
    suspicion_of,
    watching,
    worsen_health,
)
from trio_gossip._model.addresses import Address
from trio_gossip._model.events import MemberSuspected
from trio_gossip._model.failures import DialFailure, RefusalReason
from trio_gossip._model.members import INCARNATION_JUMP_MAX, MemberState
from trio_gossip.codec.messages import (
    Ack,
    Dead,
    IndirectPing,
    Nack,
    Ping,
    Refusal,
    StreamAck,
    StreamPing,
    Suspect,
)
from trio_gossip.engine._detector.probe_round import ProbeRound

# -- pings and ping-reqs ----------------------------------------------------------------


def test_the_ping_is_resent_at_half_the_timeout():
    bench, ping = probing("a", "b", "c")
    bench.wait(0.24)
    assert len(bench.messages(Ping, to=ping.target)) == 1
    bench.wait(0.02)
    first, second = bench.messages(Ping, to=ping.target)
    assert first.sequence == second.sequence
    bench.receive(ping.target, Ack(ping.sequence))
    bench.clear()
    bench.wait(0.4)
    assert not bench.messages(IndirectPing), "an ack to the second ping must end the round"


def test_the_timeout_triggers_three_ping_reqs_a_stream_and_a_third_ping():
    bench, ping = probing("a", "b", "c", "d", "e")
    bench.wait(0.49)
    assert not bench.messages(IndirectPing)
    bench.wait(0.02)
    ping_reqs = ping_reqs_of(bench, ping.sequence)
    assert len(ping_reqs) == 3
    assert address_of(ping.target) not in [sent.address for sent in ping_reqs]
    for sent in ping_reqs:
        (request,) = (each for each in sent.messages if isinstance(each, IndirectPing))
        assert (request.target, request.address) == (ping.target, address_of(ping.target))
        assert request.budget == 1000, "the budget is twice the timeout, in ms"
        assert request.want_nack
    assert len(streams_to(bench, ping.target)) == 1
    assert len(bench.messages(Ping, to=ping.target)) == 3
    bench.wait(0.5)
    assert len(bench.messages(Ping, to=ping.target)) == 4, "another ping is due at half the budget"


@pytest.mark.parametrize("helpers", [0, 1, 6])
def test_the_number_of_intermediaries_follows_the_config(helpers):
    bench = watching("x", *[f"n{number}" for number in range(9)], helpers=helpers)
    ping = start_probe(bench)
    assert len(ping_reqs_of(bench, ping.sequence)) == helpers


# -- acks and nacks ---------------------------------------------------------------------


def test_an_ack_through_an_intermediary_ends_the_round():
    bench = watching("x", "a", "b")
    ping = start_probe(bench)
    intermediary = ping_reqs_of(bench, ping.sequence)[0]
    bench.receive(intermediary.address, Ack(sequence_of(intermediary)))
    assert bench.count("probe_acked_indirectly") == 1
    bench.wait(30.0)
    assert bench.state("x") is MemberState.ALIVE
    assert_idle(bench)


def test_a_stream_ack_ends_the_round():
    bench = watching("x", "a", "b")
    start_probe(bench)
    exchange = stream_connects(bench, "x")
    (stream_ping,) = bench.frames_sent(exchange)
    assert isinstance(stream_ping, StreamPing)
    bench.frames(exchange, StreamAck(stream_ping.sequence))
    assert bench.count("probe_acked_by_stream") == 1
    assert_idle(bench)


def test_an_ack_improves_local_health_and_ends_isolation():
    bench = watching("x", "a")
    context = bench.engine._context
    context.awareness.apply(3)
    for _ in range(9):
        context.guard.silent(bench.now)
    ping = start_probe(bench)
    bench.receive("x", Ack(ping.sequence))
    assert bench.engine.health_score == 2
    assert not context.guard.isolated


def test_only_acks_to_the_first_pings_set_the_round_trip_time():
    bench = watching("x", "a")
    ping = start_probe(bench)
    bench.wait(0.3)
    bench.receive("x", Ack(ping.sequence))
    times = bench.engine._context.round_trips
    assert times.timeout("x", 0) == times.timeout("nobody", 0) == 0.5, "the ack is ambiguous"
    bench, ping = probing("x")
    bench.wait(0.01)
    bench.receive("x", Ack(ping.sequence))
    assert bench.engine._context.round_trips.timeout("x", 0) == pytest.approx(0.1)


def test_a_late_ack_does_not_change_the_timeout_of_other_members():
    bench = watching("x", "a")
    ping = start_probe(bench)
    bench.wait(0.03)
    bench.receive("x", Ack(ping.sequence))
    times = bench.engine._context.round_trips
    assert times.timeout("x", 0) == pytest.approx(0.18), "the ack may be for any ping"
    assert times.timeout("nobody", 0) == 0.5, "other members must keep the default timeout"


def test_a_round_opens_no_second_stream_while_the_first_is_pending():
    bench = watching("x", "a", "b", "c")
    start_probe(bench)
    bench.wait(0.5)
    stream_connects(bench, "x")
    bench.wait(0.7)
    assert bench.count("probe_unverified") == 1
    assert len(streams_to(bench, "x")) == 1
    assert bench.engine.statistics().exchanges == 1


# -- silence ----------------------------------------------------------------------------


def test_a_round_ends_as_soon_as_two_paths_find_the_port_closed():
    bench = watching("x", "a", "b", "c", "d")
    ping = start_probe(bench)
    stream_fails(bench, "x", DialFailure.REFUSED)
    assert not is_suspected(bench, "x"), "a closed port on one path may be a firewall"
    intermediary = ping_reqs_of(bench, ping.sequence)[0]
    bench.receive(intermediary.address, Nack(sequence_of(intermediary), int(REFUSED)))
    assert suspicion_of(bench, "x").evidence is REFUSED
    bench = watching("x", "a", "b", "c", "d")
    ping = start_probe(bench)
    intermediary = ping_reqs_of(bench, ping.sequence)[0]
    bench.receive(intermediary.address, Nack(sequence_of(intermediary), int(REFUSED)))
    stream_fails(bench, "x", DialFailure.REFUSED)
    assert suspicion_of(bench, "x").evidence is REFUSED, "the order must not matter"


@pytest.mark.parametrize(
    ("failure", "connected", "found"),
    [
        (DialFailure.REFUSED, False, REFUSED),
        (DialFailure.TIMED_OUT, False, SILENT),
        (DialFailure.UNREACHABLE, False, SILENT),
        (DialFailure.RESET, True, STALLED),
        (None, True, STALLED),
        (None, False, SILENT),
    ],
)
def test_the_stream_outcome_determines_the_evidence_class(failure, connected, found):
    for heeded in (True, False):
        bench = watching("x", "a", "b", "c", kernel_evidence=heeded)
        ping = force_probe(bench)
        if connected:
            stream_connects(bench, "x")
        if failure is not None:
            stream_fails(bench, "x", failure)
        nack(bench, ping.sequence)
        expected = found if heeded else SILENT
        assert suspicion_of(bench, "x").found["me"] is expected


def test_nack_evidence_counts_unless_kernel_evidence_is_disabled():
    for heeded in (True, False):
        bench = watching("x", "a", "b", "c", kernel_evidence=heeded)
        names = nack(bench, force_probe(bench).sequence, REFUSED, STALLED, SILENT)
        found = suspicion_of(bench, "x").found
        expected = [REFUSED, STALLED, SILENT] if heeded else [SILENT] * 3
        assert [found[name] for name in names] == expected


def test_local_health_improves_only_if_all_intermediaries_nack():
    bench = watching("x", "a", "b", "c")
    worsen_health(bench)
    nack(bench, start_probe(bench).sequence)
    assert bench.engine.health_score == 0
    bench = watching("x", "a", "b", "c")
    worsen_health(bench)
    nack(bench, start_probe(bench).sequence, missing=1)
    bench.wait(4 * ROUND)
    assert bench.engine.health_score == 1


def test_without_nacks_new_intermediaries_are_tried_twice_before_suspicion():
    bench = watching("x", *[f"n{number}" for number in range(9)], isolate_after=4)
    ping = start_probe(bench)
    stages = []
    for stage in range(1, 4):
        stages.append([sent.address for sent in ping_reqs_of(bench, ping.sequence)])
        bench.clear()
        bench.wait(1.011)
        assert bench.count("probe_unverified") == min(stage, 2)
        assert is_suspected(bench, "x") == (stage == 3), "suspicion needs three silent stages"
    assert len({address for each in stages for address in each}) == 9, (
        "intermediaries must not repeat"
    )
    assert bench.engine.health_score == 3, "each silent stage must worsen local health"


def test_a_nack_from_an_earlier_stage_still_counts():
    bench = watching("x", *[f"n{number}" for number in range(9)])
    ping = start_probe(bench)
    late = ping_reqs_of(bench, ping.sequence)[0]
    bench.wait(1.3)
    bench.receive(late.address, Nack(sequence_of(late)))
    bench.wait(1.0)
    assert set(suspicion_of(bench, "x").found) == {"me", late.address.host.removeprefix("h-")}


def test_an_isolated_member_postpones_suspicions():
    bench = watching("x", "a", "b", "c")
    for _ in range(2):
        bench.engine._context.guard.silent(bench.now)
    start_probe(bench)
    bench.wait(15.0)
    assert bench.engine.is_isolated
    assert bench.state("x") is MemberState.ALIVE
    assert not bench.seen(MemberSuspected)
    assert_idle(bench)
    bench.wait(10.0)
    start_probe(bench)
    bench.wait(30.0)
    assert bench.seen(MemberSuspected), "after 24 s, local evidence must be enough"


def test_running_out_of_intermediaries_counts_as_a_silent_stage():
    # The only intermediary has been silent twice and is itself a suspect, so the third stage sends
    # no ping-req. That must not be mistaken for "there are no other members".
    bench = watching("x", "a", isolate_after=4)
    ping = start_probe(bench)
    bench.wait(2.015)  # the third stage begins at 2.02
    assert bench.count("probe_unverified") == 1
    bench.receive("x", Suspect(1, "a", "x"))
    bench.wait(2.035)
    assert bench.count("probe_unverified") == 2
    assert not ping_reqs_of(bench, ping.sequence)[2:], "no intermediary is left to try"
    assert bench.engine.health_score == 3, "the third stage must count as silent"


def test_a_target_that_moves_during_a_round_is_not_its_own_intermediary():
    bench = watching("x")
    moved = Address("10.9.9.9", 7946)
    bench.receive(moved, alive("x", 2, address=moved))
    bench.wait(bench.config.probe_timeout - 0.1)  # the old address is still being verified
    ping = force_probe(bench, wide=False)
    assert bench.member("x").address == address_of("x")
    bench.wait(0.2)
    assert bench.member("x").address == moved
    bench.wait(4 * ROUND)
    assert not ping_reqs_of(bench, ping.sequence)
    assert not bench.engine.is_isolated
    assert not is_suspected(bench, "x")


# -- evidence from the kernel -----------------------------------------------------------


@pytest.mark.parametrize(
    ("reason", "evidence"),
    [(RefusalReason.WRONG_MEMBER, REFUSED), (RefusalReason.MALFORMED, STALLED)],
)
def test_a_wrong_member_refusal_counts_as_a_closed_port(reason, evidence):
    bench = watching("x", "a", "b", "c")
    ping = start_probe(bench)
    bench.frames(stream_connects(bench, "x"), Refusal(reason, "this is y"))
    nack(bench, ping.sequence, REFUSED, SILENT)
    assert suspicion_of(bench, "x").evidence is evidence


@pytest.mark.parametrize("seconds", [0, 0.3], ids=["before the second ping", "after it"])
def test_an_icmp_error_starts_the_indirect_probes_early_only_once(seconds):
    bench, ping = probing("x", "a", "b")
    bench.wait(seconds)
    target = ping.target
    refuse_packet(bench, target)
    assert ping_reqs_of(bench, ping.sequence)
    bench.clear()
    refuse_packet(bench, target)
    assert not bench.sent, "a second ICMP error must send nothing"


def test_an_icmp_error_for_an_unknown_address_is_only_counted():
    bench = watching("x", "a")
    bench.do("packet_refused", Address("h-nobody", 1))
    bench.do("packet_refused", address_of("me"))
    assert not bench.sent
    assert bench.count("packet_refused_stranger") == 1


def test_an_icmp_error_for_a_failed_or_suspect_member_starts_no_probe():
    bench = watching("x", "y", "a", "b")
    bench.receive("a", Dead(1, "x", "a"), Suspect(1, "y", "a"))
    bench.clear()
    for name in ("x", "y"):
        refuse_packet(bench, name)
    assert not bench.sent


@pytest.mark.long
def test_icmp_errors_start_at_most_twenty_rounds_a_second():
    names = [f"n{number}" for number in range(60)]
    bench = watching(*names)
    for name in names:
        refuse_packet(bench, name)
    assert bench.count("looks") == 20
    bench.answer(*names)
    bench.wait(1.1)
    for name in names:
        refuse_packet(bench, name)
    assert bench.count("looks") <= 41


# -- changes during a round -------------------------------------------------------------


def test_probe_results_are_discarded_if_the_target_failed_or_left():
    for accuser in ("a", "x"):
        bench = watching("x", "a", "b")
        ping = start_probe(bench)
        bench.receive("a", Dead(1, "x", accuser))
        nack(bench, ping.sequence)
        assert bench.count("findings_outdated") == 1
        bench.wait(5.0)
        assert_idle(bench)


def test_probe_results_are_discarded_after_a_restart_at_a_far_lower_incarnation():
    """An accusation that has become implausible creates no suspicion, and must not raise."""
    bench = watching("x", "a", "b", reap_time=0.0, gossip_to_dead_time=0.0, tombstone_time=0.0)
    bench.know("x", incarnation=1000)
    ping = force_probe(bench, "x", 1000 + INCARNATION_JUMP_MAX, wide=True)
    bench.receive("a", Dead(1000, "x", "a"))
    bench.wait(0.1)
    assert bench.engine.member("x") is None
    bench.know("x", incarnation=1)
    nack(bench, ping.sequence)
    assert bench.count("findings_outdated") == 1
    assert bench.state("x") is MemberState.ALIVE
    assert_idle(bench)


def test_a_leave_cancels_all_rounds_and_their_streams():
    bench = watching("x", "a", "b", "c", "d", "e")
    for name in ("x", "a", "b"):
        start_probe(bench, name)
    bench.do("leave", token=1)
    assert not probe_targets(bench, ProbeRound)
    assert not bench.engine.statistics().exchanges
    bench.clear()
    refuse_packet(bench, "x")
    assert not bench.messages(IndirectPing), "no round may start after a leave"
    bench.wait(30.0)


def test_probing_resumes_on_a_join_after_a_leave():
    bench = watching("x", "a", "b", scan_interval=1.0)
    bench.do("leave", token=1)
    bench.wait(10.0)
    bench.clear()
    bench.do("join", address_of("a"), token=2)
    bench.answer("x", "a", "b")
    bench.wait(3.0)
    assert len(bench.messages(Ping)) >= 2


def test_bad_health_stretches_the_timeout_and_is_counted():
    bench = Bench(**CALM)
    bench.know("x", "a", "b")
    worsen_health(bench)
    bench.clear()
    _, ping = bench.wait_for(Ping)
    bench.wait(0.95)
    assert not ping_reqs_of(bench, ping.sequence)
    bench.wait(0.1)
    assert ping_reqs_of(bench, ping.sequence)
    assert bench.count("probe_degraded") == 1


def test_no_ping_is_sent_when_the_probe_table_is_full(monkeypatch):
    monkeypatch.setattr("trio_gossip.engine._probe.OUTSTANDING_MAX", 0)
    bench = Bench(**CALM)
    bench.know("x", "a")
    refuse_packet(bench, "x")
    bench.wait(4.0)
    assert not bench.messages(Ping)
    assert bench.count("questions_full") >= 3
    assert not bench.engine._components.detector._busy
