"""Lifelines: the choice of peers, when lifelines are closed, and what a broken one triggers."""

import pytest

from tests.engine.bench import Bench, address_of, alive
from tests.engine.detecting import (
    CALM,
    last_ping,
    ping_reqs_of,
    sequence_of,
    streams_to,
)
from tests.engine.detector.holding import (
    accept_stream,
    break_lifeline,
    break_nearest,
    held,
    hold_all,
    lines,
)
from trio_gossip._model.events import MemberFailed, MemberSuspected, Reason
from trio_gossip._model.failures import DialFailure, Evidence, RefusalReason
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import (
    Dead,
    IndirectPing,
    LineHeld,
    LineOpen,
    LineReleased,
    Nack,
    Ping,
    Refusal,
    Suspect,
)
from trio_gossip.engine import CloseExchange, WatchExchange
from trio_gossip.engine._context import LIFELINE_PAUSE
from trio_gossip.engine._detector import fast_probe
from trio_gossip.engine._detector.lifelines import (
    CLEANING_IDLE,
    HOLDERS_MAX,
    PAUSE_MAX,
    PAUSE_MIN,
    SPARE_SECONDS,
)
from trio_gossip.engine.membership._digest import MARKS, mark_of

OTHERS = tuple("abcdef")


# -- outgoing lifelines ----------------------------------------------------------------------------


def test_lifelines_connect_to_the_two_ring_successors_in_turn():
    bench = Bench(watches=True, **CALM)
    bench.know(*OTHERS)
    bench.answer(*OTHERS)
    bench.clear()
    bench.wait(LIFELINE_PAUSE)
    assert not bench.opened(), "lifelines must wait, as joins may change the successors"
    following = bench.engine._context.successors(bench.now, lambda _: True, 2)
    nearest = [entry.member.name for entry in following]
    for count in (1, 2, 2):
        bench.wait(LIFELINE_PAUSE)
        assert [each.peer_name for each in bench.opened()] == nearest[:count]


@pytest.mark.long
def test_idle_lifelines_stay_open():
    bench = held(*OTHERS)
    bench.wait(1000.0)  # longer than every timer of a stream or a lifeline
    assert not [each for each in bench.outputs if isinstance(each, CloseExchange)]
    assert bench.engine.statistics().lifelines == 2
    assert bench.engine.statistics().exchanges == 0


def test_working_lifelines_reduce_the_probe_rate():
    bench = held(*OTHERS)
    ring = next(iter(lines(bench)))
    bench.wait(60.0)
    assert len(bench.messages(Ping)) == 40
    assert len(bench.messages(Ping, to=ring)) >= 20, "a lifeline cannot reveal a hung process"


def test_a_lifeline_to_a_failed_or_former_successor_is_released():
    bench = held(*OTHERS)
    first, second = lines(bench)
    exchange = lines(bench)[first]
    bench.receive(second, Dead(1, first, second))
    bench.wait(1.5)
    assert bench.frames_sent(exchange) == [LineReleased()]
    hold_all(bench)
    bench.wait(3.0)
    hold_all(bench)
    third = next(exchange for name, exchange in lines(bench).items() if name != second)
    bench.receive(first, alive(first, 2))
    bench.wait(SPARE_SECONDS - 2.0)
    assert not bench.frames_sent(third), "a brief table difference must not release a lifeline"
    bench.wait(4.0)
    assert bench.frames_sent(third) == [LineReleased()]


def test_a_leave_releases_every_lifeline():
    bench = held(*OTHERS)
    exchange, responses = accept_stream(bench, LineOpen("a", "me"))
    assert responses == [LineHeld()]
    ours = list(lines(bench).values())
    bench.do("leave", token=1)
    for each in ours:
        assert bench.frames_sent(each) == [LineReleased()]
    assert bench.frames_sent(exchange) == [LineHeld(), LineReleased()]
    assert bench.engine.statistics().lifelines == 0


@pytest.mark.parametrize(
    "off",
    [
        {"lifelines": 0},
        {"kernel_evidence": False},
        {"detector": "memberlist"},
        {"watches": False},
    ],
    ids=str,
)
def test_disabled_lifelines_are_neither_opened_nor_accepted(off):
    bench = Bench(**({"watches": True} | CALM | off))
    bench.know(*OTHERS)
    bench.answer(*OTHERS)
    bench.wait(10.0)
    assert not bench.opened()
    _, [response] = accept_stream(bench, LineOpen("a", "me"))
    assert isinstance(response, Refusal)


# -- incoming lifelines ----------------------------------------------------------------------------


@pytest.mark.long
def test_an_incoming_lifeline_is_accepted_watched_and_kept_open():
    bench = held(*OTHERS)
    exchange, responses = accept_stream(bench, LineOpen("a", "me"))
    assert responses == [LineHeld()]
    assert WatchExchange(exchange, CLEANING_IDLE) in bench.outputs
    bench.wait(1000.0)
    assert CloseExchange(exchange) not in bench.outputs


@pytest.mark.parametrize(
    ("frame", "source", "reason"),
    [
        (LineOpen("z", "me"), "z", RefusalReason.NOT_ADMITTED),
        (LineOpen("a", "me"), "b", RefusalReason.NOT_ADMITTED),
        (LineOpen("a", "you"), "a", RefusalReason.WRONG_MEMBER),
    ],
    ids=["unknown member", "wrong source host", "wrong target"],
)
def test_a_lifeline_with_the_wrong_source_or_target_is_rejected(frame, source, reason):
    bench = held(*OTHERS)
    _, [response] = accept_stream(bench, frame, source)
    assert isinstance(response, Refusal)
    assert response.reason == reason


def test_a_leaving_member_refuses_lifelines():
    bench = held(*OTHERS)
    bench.do("leave", token=1)
    _, responses = accept_stream(bench, LineOpen("a", "me"))
    assert responses == [Refusal(RefusalReason.LEAVING, "me is leaving")]
    assert bench.engine.statistics().lifelines == 0


def test_an_unexpected_frame_closes_a_lifeline_without_accusing_the_peer():
    bench = held(*OTHERS)
    exchange, _ = accept_stream(bench, LineOpen("a", "me"))
    bench.frames(exchange, LineHeld())
    assert bench.frames_sent(exchange)[-1].reason == RefusalReason.MALFORMED
    assert bench.engine.statistics().lifelines == 2, "only the outgoing lifelines may remain"
    bench.wait(1.0)
    assert not bench.count("quick_looks")


def test_a_keepalive_report_for_a_closed_lifeline_is_ignored():
    bench = held(*OTHERS)
    exchange, _ = accept_stream(bench, LineOpen("a", "me"))
    bench.frames(exchange, LineReleased())
    assert bench.do("exchange_watched", exchange, True) == []
    assert bench.engine.statistics().lifelines == 2


def nearest_first(*names):
    """Sort members by how closely they precede the bench on the ring."""
    return sorted(names, key=lambda name: (mark_of("me") - mark_of(name)) % MARKS)


def test_incoming_lifelines_are_limited_in_total_and_to_one_per_name():
    names = nearest_first(*(f"n{number}" for number in range(HOLDERS_MAX + 1)))
    bench = held(*names)
    first, _ = accept_stream(bench, LineOpen(names[0], "me"), names[0])
    again, responses = accept_stream(bench, LineOpen(names[0], "me"), names[0])
    assert responses == [LineHeld()]
    assert bench.frames_sent(first) == [LineHeld(), LineReleased()], (
        "a second lifeline must replace the first"
    )
    for name in names[1:HOLDERS_MAX]:
        assert accept_stream(bench, LineOpen(name, "me"), name)[1] == [LineHeld()]
    _, [response] = accept_stream(bench, LineOpen(names[-1], "me"), names[-1])
    assert isinstance(response, Refusal)
    assert response.reason == RefusalReason.BUSY
    assert CloseExchange(again) not in bench.outputs


def test_a_nearer_predecessor_evicts_the_farthest_incoming_lifeline():
    """Impostors must not hold all slots permanently and leave none for later members."""
    near, *names = nearest_first(*(f"n{number}" for number in range(HOLDERS_MAX + 1)))
    bench = held(near, *names)
    exchanges = [accept_stream(bench, LineOpen(name, "me"), name)[0] for name in names]
    assert accept_stream(bench, LineOpen(near, "me"), near)[1] == [LineHeld()]
    *others, last = exchanges
    assert bench.frames_sent(last) == [LineHeld(), LineReleased()], "the farthest must be evicted"
    assert all(bench.frames_sent(other) == [LineHeld()] for other in others)


# -- broken lifelines ------------------------------------------------------------------------------


def refuse_all(bench, name):
    """Make a member's host report a closed port to the bench and to every intermediary."""
    ping = last_ping(bench, name)
    exchange = streams_to(bench, name)[-1]
    bench.do("exchange_failed", exchange, DialFailure.REFUSED)
    for sent in ping_reqs_of(bench, ping.sequence):
        bench.receive(sent.address, Nack(sequence_of(sent), int(Evidence.REFUSED)))
    return ping


def test_a_closed_lifeline_and_port_fail_the_member_after_a_short_wait():
    bench = held(*OTHERS)
    name = break_nearest(bench)
    refuse_all(bench, name)
    assert bench.state(name) is MemberState.ALIVE
    bench.wait(0.05)
    [failed] = bench.seen(MemberFailed)
    assert failed.member.name == name
    assert failed.reason is Reason.ENDED
    assert failed.evidence is Evidence.REFUSED
    assert len(failed.accusers) >= 2
    assert failed.accusers[0] == "me"
    assert {"probed", "suspected"} <= dict(failed.steps).keys()


def test_a_reset_lifeline_gets_the_normal_suspicion_timeout():
    """A firewall that rejects all traffic for half a second must not fail a live member."""
    bench = held(*OTHERS)
    name = break_nearest(bench, DialFailure.RESET)
    refuse_all(bench, name)
    bench.wait(0.5)
    assert bench.state(name) is MemberState.SUSPECT
    bench.answer(name)
    bench.receive(name, alive(name, 2))
    bench.wait(5.0)
    assert bench.state(name) is MemberState.ALIVE
    assert not bench.seen(MemberFailed)


def test_a_fast_failure_is_sent_to_each_peer_with_its_evidence():
    bench = held(*OTHERS)
    name = break_nearest(bench)
    refuse_all(bench, name)
    bench.clear()
    bench.wait(0.05)
    for other in OTHERS:
        if other != name:
            [first, *_] = [sent for sent in bench.sent if sent.address == address_of(other)]
            accusation, verdict = first.messages
            assert isinstance(accusation, Suspect)
            assert accusation.evidence == Evidence.REFUSED
            assert verdict == Dead(1, name, "me")


def test_a_reported_failure_event_includes_the_evidence():
    bench = held(*OTHERS)
    accusation = Suspect(1, "a", "b", int(Evidence.REFUSED), 30, (("c", int(Evidence.REFUSED)),))
    bench.receive("b", accusation, Dead(1, "a", "b"))
    [failed] = bench.seen(MemberFailed)
    assert failed.reason is Reason.REPORTED
    assert failed.evidence is Evidence.REFUSED
    assert dict(failed.testimony) == {"b": Evidence.REFUSED, "c": Evidence.REFUSED}
    assert dict(failed.steps)["suspected"] == pytest.approx(0.03)


def test_an_icmp_error_completes_the_fast_probe_immediately():
    bench = held(*OTHERS)
    name = break_nearest(bench)
    refuse_all(bench, name)
    assert not bench.seen(MemberFailed)
    bench.do("packet_refused", address_of(name))
    assert len(bench.seen(MemberFailed)) == 1


def test_an_ack_cancels_the_fast_probe():
    bench = held(*OTHERS)
    name = break_nearest(bench)
    refuse_all(bench, name)
    bench.answer(name)
    bench.wait(5.0)
    assert not bench.seen(MemberSuspected)
    assert not bench.seen(MemberFailed)


def test_a_fast_probe_without_a_confirming_intermediary_is_inconclusive():
    bench = held(*OTHERS)
    name = break_nearest(bench)
    exchange = streams_to(bench, name)[-1]
    bench.do("exchange_failed", exchange, DialFailure.REFUSED)
    bench.wait(0.5)
    assert not bench.seen(MemberFailed)
    assert bench.count("quick_looks_unclear") == 1


def test_silent_intermediaries_do_not_confirm_a_fast_probe():
    bench = held(*OTHERS)
    name = break_nearest(bench)
    bench.do("exchange_failed", streams_to(bench, name)[-1], DialFailure.REFUSED)
    asked = ping_reqs_of(bench, last_ping(bench, name).sequence)
    assert asked
    for sent in asked:
        bench.receive(sent.address, Nack(sequence_of(sent), int(Evidence.SILENT)))
    bench.do("packet_refused", address_of(name))
    assert not bench.seen(MemberFailed)


def test_a_fast_probe_redials_a_few_times_if_its_connection_breaks():
    bench = held(*OTHERS)
    name = break_nearest(bench)
    for _ in range(fast_probe.REDIALS + 2):
        exchange = streams_to(bench, name)[-1]
        bench.do("exchange_opened", exchange)
        bench.do("exchange_failed", exchange, DialFailure.RESET)
    assert len(streams_to(bench, name)) == 1 + fast_probe.REDIALS


def test_a_conclusive_round_after_an_unclear_fast_probe_fails_the_member_immediately():
    bench = held(*OTHERS)
    name = break_nearest(bench)
    while not bench.count("quick_looks_unclear"):
        bench.wait(0.005)
    refuse_all(bench, name)
    [failed] = bench.seen(MemberFailed)
    assert (failed.member.name, failed.reason) == (name, Reason.ENDED)


def test_fast_probes_beyond_the_rate_limit_are_skipped(monkeypatch):
    monkeypatch.setattr(fast_probe, "FAST_PROBES_PER_SECOND", 1.0)
    bench = held(*OTHERS)
    for exchange in lines(bench).values():
        bench.do("exchange_failed", exchange, DialFailure.ENDED)
    bench.wait(0.1)
    assert (bench.count("quick_looks"), bench.count("quick_looks_full")) == (1, 1)


def test_no_fast_probe_starts_without_a_free_sequence_number(monkeypatch):
    bench = held(*OTHERS)
    monkeypatch.setattr("trio_gossip.engine._probe.OUTSTANDING_MAX", 0)
    break_nearest(bench)
    assert bench.count("questions_full")
    assert not bench.count("quick_looks")
    assert not bench.opened()


def test_an_intermediary_whose_lifeline_closed_reports_silence_as_a_closed_port():
    bench = held(*OTHERS)
    name = break_nearest(bench)
    requester = next(other for other in OTHERS if other != name)
    bench.receive(requester, IndirectPing(7, name, address_of(name), requester, 400))
    bench.wait(0.4)
    assert bench.messages(Nack, to=requester) == [Nack(7, int(Evidence.REFUSED))]


def test_a_probe_scheduled_by_an_icmp_error_does_not_start_after_a_leave():
    bench = held(*OTHERS)
    bench.answering.clear()
    bench.do("packet_refused", address_of("a"))
    bench.do("leave", token=1)
    bench.wait(0.5)
    assert not bench.count("looks")
    assert not bench.messages(IndirectPing)


def test_a_cluster_of_two_has_no_immediate_failure_verdict():
    bench = held("a")
    assert break_nearest(bench) == "a"
    refuse_all(bench, "a")
    bench.wait(0.3)
    assert not bench.seen(MemberFailed)
    bench.wait(2.0)
    assert bench.seen(MemberFailed)


def test_a_keepalive_timeout_backdates_the_suspicion():
    bench = held(*OTHERS)
    name = break_nearest(bench, DialFailure.TIMED_OUT)
    ping = last_ping(bench, name)
    for sent in ping_reqs_of(bench, ping.sequence):
        bench.receive(sent.address, Nack(sequence_of(sent)))
    bench.wait(0.2)
    [suspected] = bench.seen(MemberSuspected)
    assert suspected.evidence is Evidence.SILENT
    assert dict(suspected.steps)["suspected"] > 1.7
    bench.wait(1.7)
    assert not bench.seen(MemberFailed)


def test_a_repeatedly_broken_lifeline_reconnects_with_backoff():
    bench = held(*OTHERS)
    name = next(iter(lines(bench)))
    pauses = []
    for _ in range(4):
        break_lifeline(bench, name, DialFailure.RESET)
        began = bench.now
        while bench.engine.statistics().lifelines < 2:
            bench.wait(0.5)
            hold_all(bench)
        pauses.append(bench.now - began)
    assert pauses == sorted(pauses)
    assert pauses[0] >= PAUSE_MIN
    assert pauses[-1] >= 8 * PAUSE_MIN
    assert not bench.seen(MemberFailed)


@pytest.mark.long
def test_a_peer_without_lifeline_support_is_retried_after_the_maximum_pause():
    bench = Bench(watches=True, **CALM)
    bench.know("a")
    bench.answer("a")
    bench.clear()
    bench.wait(3.0)
    [opened] = bench.opened()
    bench.do("exchange_opened", opened.exchange)
    bench.frames(opened.exchange, Refusal(RefusalReason.MALFORMED, "frame refused"))
    bench.outputs.clear()
    bench.wait(PAUSE_MAX - 5.0)
    assert not bench.opened()
    bench.wait(10.0)
    assert len(bench.opened()) == 1
