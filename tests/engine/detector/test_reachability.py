"""Reachability checks, and members whose packets have an unexpected source address."""

import pytest

from tests.engine.bench import address_of, alive
from tests.engine.detecting import (
    ping_reqs_of,
    sequence_of,
    start_probe,
    streams_to,
    suspicion_of,
    watching,
)
from tests.engine.detector.by_stream import answering_by_stream
from tests.engine.detector.reaching import (
    BOTH,
    NEITHER,
    own_request,
    reaching,
    remarks,
    report_trials,
    requests,
)
from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import DialFailure, Evidence, Reached, RefusalReason
from trio_gossip._model.members import MemberState
from trio_gossip.codec._native.trial import Trial, pack_trial, trial_untrusted
from trio_gossip.codec.messages import (
    Ack,
    Broadcast,
    Dead,
    IndirectPing,
    Nack,
    Ping,
    Refusal,
    ServiceAnswer,
    ServiceRequest,
    StreamAck,
)
from trio_gossip.engine._detector.reachability import TRIALS_MAX
from trio_gossip.engine._detector.responder import RELAYS_EACH_MAX
from trio_gossip.engine._turn.health import CLUSTER_STREAK, Paths

ELSEWHERE = Address("h-elsewhere", 7)


def answer_by_stream(bench):
    """Ack every pending stream ping, and no datagram ping."""
    for opened in bench.opened():
        if not bench.frames_sent(opened.exchange):
            bench.do("exchange_opened", opened.exchange)
            for stream_ping in bench.frames_sent(opened.exchange):
                bench.frames(opened.exchange, StreamAck(stream_ping.sequence))


def next_result(bench):
    """Wait for the next reachability check, and return the engine's result."""
    bench.wait(31.0)
    return bench.engine.reached


# -- our own reachability --------------------------------------------------------------------------


def test_a_member_that_receives_pings_checks_reachability_only_once():
    bench = reaching("a", "b", "c")
    report_trials(bench, BOTH, BOTH)
    for number in range(40):
        bench.receive("ab"[number % 2], Ping(number, "me", "ab"[number % 2]))
        bench.wait(2.0)
    assert bench.count("reach_asked") == 2
    assert bench.engine.reached is Reached.YES
    assert not remarks(bench)


@pytest.mark.parametrize(
    ("trial", "verdict", "advice"),
    [
        (NEITHER, Reached.NO, "let UDP and TCP through to port 7946"),
        (Trial(datagrams=True, streams=False), Reached.DATAGRAMS, "let TCP through to port 7946"),
        (Trial(datagrams=False, streams=True), Reached.STREAMS, "let UDP through to and from"),
    ],
)
def test_a_confirmed_reachability_problem_is_logged_once_with_advice(trial, verdict, advice):
    bench = reaching("a", "b", "c", "d")
    report_trials(bench, trial, trial)
    assert bench.engine.reached is Reached.UNKNOWN, "a single failed check may be chance"
    report_trials(bench, trial, trial, rounds=4)
    assert bench.engine.reached is verdict
    [text] = remarks(bench)
    assert "at h-me:7946" in text
    assert advice in text
    assert bench.engine.statistics().reach_trouble == text
    report_trials(bench, BOTH, BOTH)
    assert next_result(bench) is Reached.YES
    assert remarks(bench)[1:] == ["others reach this member at h-me:7946 again"]
    assert not bench.engine.statistics().reach_trouble


def test_the_warning_names_the_source_address_seen_by_intermediaries():
    bench = reaching("a", "b")
    seen = Trial(datagrams=False, streams=False, seen=Address("h-gateway", 40123))
    report_trials(bench, seen, seen, rounds=3)
    assert "its packets come from h-gateway" in remarks(bench)[0]


def test_a_sole_intermediary_on_another_host_needs_no_confirmation():
    bench = reaching("a")
    neighbour = Address("h-me", 8000)
    bench.receive(neighbour, alive("b", address=neighbour))
    report_trials(bench, NEITHER, rounds=3)
    assert bench.engine.reached is Reached.NO


@pytest.mark.long
def test_an_address_reported_by_only_one_intermediary_is_not_suggested():
    bench = reaching("a", "b", "liar", scan_interval=0.5)
    lie = Trial(datagrams=False, streams=False, seen=ELSEWHERE)
    for _ in range(90):
        bench.sent.clear()
        bench.wait(1.0)
        for where, request in requests(bench).items():
            if where == address_of("liar"):
                bench.receive(where, Ack(request.sequence, pack_trial(lie)))
        answer_by_stream(bench)
    assert bench.engine.reached is Reached.NO
    assert ELSEWHERE.host not in "".join(remarks(bench))


def test_an_unreachable_advertised_address_is_logged_despite_incoming_streams():
    """Peers keep dialling the seed, but its warning must not ask only for UDP to be opened."""
    bench = reaching("a", "b")
    for _ in range(4):
        bench.do("exchange_failed", bench.accept("a"), DialFailure.OTHER)
        report_trials(bench, NEITHER, NEITHER)
    assert bench.engine.reached is Reached.NO
    assert "set advertise to" in remarks(bench)[0]


def test_a_single_false_unreachable_report_is_ignored():
    bench = reaching("a", "b", "c", "d")
    report_trials(bench, NEITHER, BOTH, rounds=8)
    assert bench.engine.reached is Reached.YES
    assert not remarks(bench)


def test_plain_acks_and_nacks_of_intermediaries_decide_reachability():
    bench = reaching("a", "b")
    for _ in range(2):
        bench.sent.clear()
        bench.wait_for(IndirectPing)
        for where, request in requests(bench).items():
            bench.receive(where, Nack(request.sequence))
    bench.wait(7.0)
    assert bench.engine.reached is Reached.NO
    bench.sent.clear()
    bench.wait_for(IndirectPing)
    for where, request in requests(bench).items():
        bench.receive(where, Ping(1, "me", where.host[2:]), Ack(request.sequence))
    assert next_result(bench) is Reached.YES


def test_a_malformed_reachability_report_is_counted():
    bench = reaching("a")
    bench.wait_for(IndirectPing)
    [(where, request)] = requests(bench).items()
    bench.receive(where, Ack(request.sequence, b"rtt"))
    assert bench.count("packet_cbor") + bench.count("packet_shape") == 1


@pytest.mark.long
@pytest.mark.parametrize("comes_in", [True, False])
def test_probes_acked_only_by_stream_log_a_udp_warning(comes_in):
    bench = reaching("a", "b", scan_interval=0.5)
    for _ in range(90):
        bench.wait(1.0)
        if comes_in:
            incoming = bench.accept("a")
            bench.do("exchange_failed", incoming, DialFailure.OTHER)
        answer_by_stream(bench)
    assert bench.engine.reached is (Reached.STREAMS if comes_in else Reached.NO)
    assert "UDP" in remarks(bench)[0]


def test_reachability_is_rechecked_when_incoming_streams_stop():
    bench = reaching("a", "b")
    report_trials(bench, BOTH, BOTH)
    held = bench.accept("a")
    bench.do("exchange_received", held, b"")

    def ping_for(seconds):
        for number in range(int(seconds)):
            bench.receive("ab"[number % 2], Ping(number, "me", "ab"[number % 2]))
            bench.wait(1.0)

    ping_for(40)
    asked = bench.count("reach_asked")
    ping_for(90)
    assert bench.count("reach_asked") > asked


# -- checking a peer's address on its behalf -------------------------------------------------------


def reported_trial(bench, to):
    [ack] = bench.messages(Ack, to=to)
    return trial_untrusted(ack.payload)


def test_an_intermediary_reports_both_transports_and_the_source_address():
    bench = watching("a", "b")
    bench.receive(ELSEWHERE, own_request("a"))
    [ping] = bench.messages(Ping, to="a")
    bench.receive("a", Ack(ping.sequence))
    assert not bench.messages(Ack), "the report must wait for the stream"
    [opened] = bench.opened()
    bench.do("exchange_failed", opened.exchange, DialFailure.TIMED_OUT)
    found = reported_trial(bench, ELSEWHERE)
    assert found == Trial(datagrams=True, streams=False, seen=ELSEWHERE)


def test_a_failed_check_is_reported_in_time_without_piggybacked_updates():
    bench = watching("a", "b")
    bench.receive(ELSEWHERE, own_request("a"))
    bench.engine._context.enqueue_broadcast(alive("b", 3))
    bench.wait(1.0)
    [sent] = [sent for sent in bench.sent if sent.address == ELSEWHERE]
    [message] = sent.messages
    assert trial_untrusted(message.payload) == Trial(False, False, ELSEWHERE)


def test_reachability_checks_are_bounded_and_only_for_member_addresses():
    names = [f"m{number}" for number in range(TRIALS_MAX + 5)]
    bench = watching("a", *names)
    bench.receive("a", IndirectPing(7, "a", ELSEWHERE, "a", 1000))
    bench.receive("a", IndirectPing(7, "nobody", ELSEWHERE, "nobody", 1000))
    assert bench.count("relay_refused") == 2
    assert not bench.sent
    for name in names:
        bench.receive(name, own_request(name))
        bench.receive(name, own_request(name, sequence=8))
    assert len(bench.messages(Ping)) == TRIALS_MAX


# -- members whose packets have another source address ---------------------------------------------


def test_a_nack_is_matched_by_sequence_number_from_any_source_address():
    bench = watching("x", "a", "b", "c")
    ping = start_probe(bench)
    for port, intermediary in enumerate(ping_reqs_of(bench, ping.sequence)):
        bench.receive(Address("h-nat", port), Nack(sequence_of(intermediary), int(Evidence.SILENT)))
    assert set(suspicion_of(bench, "x").found) == {"me", "a", "b", "c"}


def test_a_ping_req_from_another_address_is_acked_at_the_member_address():
    bench = watching("x", "a")
    bench.receive(ELSEWHERE, IndirectPing(7, "x", address_of("x"), "a", 400))
    [ping] = bench.messages(Ping, to="x")
    bench.receive("x", Ack(ping.sequence))
    assert bench.messages(Ack, to="a") == [Ack(7)]
    assert all(sent.address != ELSEWHERE for sent in bench.sent)


def test_a_ping_req_for_a_failed_member_is_nacked_at_its_source_address():
    bench = watching("x", "a", "b")
    bench.receive("b", Dead(1, "x", "b"))
    bench.engine._context.enqueue_broadcast(alive("b", 3))
    bench.clear()
    bench.receive(ELSEWHERE, IndirectPing(7, "a", address_of("a"), "x", 400))
    bench.receive(ELSEWHERE, IndirectPing(8, "a", address_of("a"), "stranger", 400))
    bench.wait(1.0)
    [answer] = [sent.messages for sent in bench.sent if sent.address == ELSEWHERE]
    assert answer == [Nack(7)]


def test_spoofed_ping_reqs_do_not_use_the_slots_of_the_real_member():
    bench = watching("x", "a")
    for port in range(1, 3 * RELAYS_EACH_MAX):
        bench.receive(Address("h-s", port), IndirectPing(port, "x", address_of("x"), "a", 400))
    assert len(bench.messages(Ping, to="x")) == RELAYS_EACH_MAX
    bench.clear()
    bench.receive("a", IndirectPing(7, "x", address_of("x"), "a", 400))
    assert bench.messages(Ping, to="x")


def test_only_a_matching_ack_maps_a_source_address_to_a_member():
    bench = watching("x", "a")
    context = bench.engine._context
    ping = start_probe(bench)
    bench.receive(ELSEWHERE, Ack(ping.sequence ^ 1))
    assert context.advertised_address(ELSEWHERE) == ELSEWHERE
    bench.receive(ELSEWHERE, Ack(ping.sequence))
    assert context.advertised_address(ELSEWHERE) == address_of("x")
    bench.receive("a", alive("c", address=ELSEWHERE))
    assert context.advertised_address(ELSEWHERE) == ELSEWHERE, (
        "an advertised address takes priority"
    )


def test_a_failed_member_is_revived_by_an_ack_from_another_address():
    bench = watching("x", "a")
    bench.receive("a", Dead(1, "x", "a"))
    bench.receive(ELSEWHERE, alive("x", 2))
    _, ping = bench.wait_for(Ping)
    bench.receive(ELSEWHERE, Ack(ping.sequence))
    assert bench.state("x") is MemberState.ALIVE


# -- members that accept no incoming traffic -------------------------------------------------------


def test_a_short_lived_failed_process_must_ack_before_it_is_revived():
    bench = watching("a", "b")
    bench.receive("x", alive("x", 1, life=5))
    bench.wait(5.0)
    bench.receive("a", Dead(1, "x", "a"))
    bench.receive("x", alive("x", 2, life=5))
    assert bench.state("x") is MemberState.FAILED
    bench.wait(10.0)
    assert any("does not answer" in text for text in remarks(bench))
    bench.clear()
    bench.receive("x", alive("x", 3, life=5))
    _, ping = bench.wait_for(Ping)
    bench.receive("x", Ack(ping.sequence))
    assert bench.state("x") is MemberState.ALIVE


def test_a_restarted_process_is_revived_without_a_probe():
    bench = watching("a", "b")
    bench.receive("x", alive("x", 1, life=5))
    bench.receive("a", Dead(1, "x", "a"))
    bench.receive("x", alive("x", 2, life=6))
    assert bench.state("x") is MemberState.ALIVE


# -- networks that pass only streams ---------------------------------------------------------------


def test_gossip_goes_by_stream_to_a_member_that_acks_only_by_stream():
    bench = answering_by_stream()
    assert bench.count("packet_carried")
    assert address_of("x") not in {sent.address for sent in bench.sent}
    assert address_of("a") in {sent.address for sent in bench.sent}


def test_a_member_that_refuses_packets_by_stream_gets_datagrams():
    bench = answering_by_stream()
    exchange = streams_to(bench, "x")[0]
    bench.do("exchange_opened", exchange)
    bench.frames(exchange, Refusal(RefusalReason.INCOMPATIBLE, "no service 11"))
    assert bench.messages(Broadcast, to="x")


@pytest.mark.parametrize("host", ["a", "elsewhere"])
def test_gossip_received_by_stream_is_applied_like_a_datagram(host):
    bench = watching("a", "b")
    exchange = bench.accept(host)
    packet = bench.engine._context.codec
    claim = packet.pack([packet.encode(alive("c", 1))])
    bench.frames(exchange, ServiceRequest("a", "me", 11, claim))
    assert isinstance(bench.frames_sent(exchange)[-1], ServiceAnswer)
    assert bench.state("c") is MemberState.ALIVE


def test_a_streak_of_stream_only_acks_marks_all_members_as_lacking_datagrams():
    """In a large cluster, probing every member twice would take minutes."""
    paths = Paths()
    for number in range(CLUSTER_STREAK):
        assert not paths.may_lack_datagrams("unasked")
        paths.answered(f"m{number}", by_stream=True)
    assert paths.lacks_datagrams("unasked")
    assert paths.lacks_datagrams("m0")
    paths.answered("m1", by_stream=False)
    assert not paths.may_lack_datagrams("unasked")
    assert not paths.lacks_datagrams("m0")
