"""Gap recovery for missed broadcasts, and optional in-order delivery."""

import random
import struct

import pytest

from tests.engine.bench import Bench, address_of, bench_of_three
from tests.engine.messaging.fetches import LONG, respond_to_fetch
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.events import MessageReceived
from trio_gossip.codec._services import GAP_RECOVERY_SERVICE
from trio_gossip.codec.messages import (
    LAZY_PUSH_BYTES_MAX,
    Announce,
    Broadcast,
    Dead,
    Refusal,
    ServiceNews,
    ServiceRequest,
)
from trio_gossip.engine._context import ANSWERS_MAX
from trio_gossip.engine._messaging import gaps, lazy_push, ordering
from trio_gossip.engine._messaging.sequence import LIFE_STEP
from trio_gossip.engine._queue.pace import overtaking_time

REQUEST, GONE = 0, 1


def receive_broadcasts(bench, *counters, epoch=1, source="b"):
    bench.receive(source, *(Broadcast("a", epoch, each, b"%d" % each) for each in counters))


def payloads_of(bench):
    return [event.payload for event in bench.seen(MessageReceived)]


def gap_message(kind, epoch, first, mask):
    return ServiceNews(GAP_RECOVERY_SERVICE, struct.pack(">BQQQ", kind, epoch, first, mask))


def gap_messages(bench, to):
    """Return the decoded gap recovery messages that were sent to member ``to``."""
    return [
        struct.unpack(">BQQQ", message.payload)
        for message in bench.messages(ServiceNews, to=to)
        if message.service == GAP_RECOVERY_SERVICE
    ]


def wait_retries(bench, count):
    bench.wait(count * overtaking_time(bench.config) + 0.01)


# -- the receiver ----------------------------------------------------------------------------------


def test_missing_broadcasts_are_requested_from_their_origin():
    bench = bench_of_three()
    receive_broadcasts(bench, 5, 6, 8, 11)
    assert not gap_messages(bench, "a"), "a missing broadcast may still be in flight"
    wait_retries(bench, 1)
    assert gap_messages(bench, "a") == [(REQUEST, 1, 7, 1), (REQUEST, 1, 9, 3)]
    assert not gap_messages(bench, "b")
    assert bench.count("broadcast_asked") == 3
    receive_broadcasts(bench, 7, 9, 10, source="a")
    wait_retries(bench, 3)
    assert len(gap_messages(bench, "a")) == 2
    assert sorted(payloads_of(bench), key=int) == [b"5", b"6", b"7", b"8", b"9", b"10", b"11"]


@pytest.mark.long
def test_a_gap_whose_origin_was_reaped_is_given_up_without_a_request():
    bench = bench_of_three(cold_gaps=(5.0,), reap_time=0.2, gossip_to_dead_time=0.1)
    receive_broadcasts(bench, 1, 3)
    bench.receive("a", Dead(1, "a", "a"))
    wait_retries(bench, gaps.TRIES - 1)
    assert bench.engine.member("a") is None
    wait_retries(bench, 2)
    assert not gap_messages(bench, "a")
    assert bench.count("broadcast_missed") == 1


def test_briefly_reordered_broadcasts_are_not_requested():
    bench = bench_of_three()
    receive_broadcasts(bench, 1, 4)
    bench.wait(overtaking_time(bench.config) / 2)
    receive_broadcasts(bench, 3, 2)
    wait_retries(bench, 2)
    assert not gap_messages(bench, "a")
    assert "service" not in str(bench.engine.statistics().next_deadline_reason)


def test_a_missing_broadcast_is_given_up_after_the_retry_limit():
    bench = bench_of_three()
    receive_broadcasts(bench, 1, 3)
    wait_retries(bench, gaps.TRIES + 3)
    assert gap_messages(bench, "a") == [(REQUEST, 1, 2, 1)] * gaps.TRIES
    assert bench.count("broadcast_missed") == 1


def test_broadcasts_that_the_origin_reports_gone_are_not_requested_again():
    bench = bench_of_three()
    receive_broadcasts(bench, 1, 5)
    wait_retries(bench, 1)
    bench.receive("b", gap_message(GONE, 1, 2, 7))  # ignored: only the origin can know this
    bench.receive("a", gap_message(GONE, 1, 2, 5))
    wait_retries(bench, 1)
    assert gap_messages(bench, "a") == [(REQUEST, 1, 2, 7), (REQUEST, 1, 2, 2)]


def test_only_the_newest_broadcasts_of_a_large_gap_are_requested():
    bench = bench_of_three()
    receive_broadcasts(bench, 1, 10_000)
    wait_retries(bench, 1)
    requests = gap_messages(bench, "a")
    assert sum(mask.bit_count() for _, _, _, mask in requests) == gaps.ASKED_MAX
    assert requests[0][2] == 10_000 - gaps.ASKED_MAX


def test_gaps_are_not_requested_after_the_origin_leaves_or_restarts():
    bench = bench_of_three()
    receive_broadcasts(bench, 1, 3)
    bench.receive("b", Dead(1, "a", "a"))
    wait_retries(bench, gaps.TRIES + 1)
    assert not gap_messages(bench, "a")
    assert bench.count("broadcast_missed") == 1
    bench = bench_of_three()
    receive_broadcasts(bench, 1, 3)
    bench.know("a", incarnation=7)
    receive_broadcasts(bench, 1, epoch=7)
    wait_retries(bench, 2)
    assert not gap_messages(bench, "a")


def test_the_number_of_tracked_gaps_is_bounded(monkeypatch):
    monkeypatch.setattr(gaps, "GAPS_MAX", 5)
    bench = bench_of_three()
    receive_broadcasts(bench, *range(1, 15, 2))
    assert bench.count("broadcast_not_asked") == 1
    wait_retries(bench, 1)
    assert len(gap_messages(bench, "a")) == 5


def test_a_rate_limited_gap_request_is_delayed_and_uses_no_retry(monkeypatch):
    """A member that returns to many senders must not give up on gaps without a request."""
    monkeypatch.setattr(gaps, "ASK_RATE", 3.0)
    bench = bench_of_three()
    receive_broadcasts(bench, *range(1, 61, 2))
    wait_retries(bench, 1)
    assert [first for _, _, first, _ in gap_messages(bench, "a")] == [2, 4, 6]
    bench.wait(1.0)
    assert [first for _, _, first, _ in gap_messages(bench, "a")] == [2, 4, 6, 8, 10, 12]
    bench.wait(8.0)
    assert {first for _, _, first, _ in gap_messages(bench, "a")} == {*range(2, 60, 2)}
    assert bench.count("broadcast_missed") == 0
    assert bench.count("broadcast_asked_late") > 0


# -- the sender ------------------------------------------------------------------------------------


@pytest.mark.parametrize(("epoch", "incarnation"), [(10, 11), (50, 10)])
def test_a_request_raises_our_incarnation_only_if_we_have_reached_its_epoch(epoch, incarnation):
    bench = bench_of_three(incarnation=10)
    bench.receive("a", gap_message(REQUEST, epoch, 7, 1))
    assert bench.engine.local.incarnation == incarnation


def test_the_origin_resends_requested_broadcasts():
    bench = bench_of_three()
    for number in range(1, 4):
        bench.do("broadcast", b"%d" % number)
    bench.do("broadcast", bytes(5000))
    bench.do("broadcast", b"last")
    bench.wait(10.0)
    bench.clear()
    bench.receive("b", gap_message(REQUEST, 10, 2, 0b101))
    assert bench.messages(Broadcast, to="b") == [Broadcast("me", 10, 2, b"2")]
    assert bench.messages(Announce, to="b") == [Announce("me", 10, 4, 5000)]
    assert not gap_messages(bench, "b")
    assert bench.count("broadcast_retold") == 2


@pytest.mark.long
def test_an_expired_large_broadcast_is_reported_gone_and_not_announced():
    """Futile fetches of many such broadcasts must not use up the slots for new ones."""
    bench = bench_of_three()
    bench.do("broadcast", bytes(5000))
    bench.wait(lazy_push.HOLD_SECONDS - 1.0)
    bench.do("broadcast", b"next")
    bench.clear()
    bench.receive("b", gap_message(REQUEST, 10, 1, 1))
    assert bench.messages(Announce, to="b") == [Announce("me", 10, 1, 5000)]
    bench.wait(2.0)
    bench.clear()
    bench.receive("b", gap_message(REQUEST, 10, 1, 1))
    assert not bench.messages(Announce)
    assert gap_messages(bench, "b") == [(GONE, 10, 1, 1)]


def test_a_broadcast_superseded_by_key_is_reported_gone_and_not_resent():
    bench = bench_of_three()
    for payload in (b"old", b"new"):
        bench.do("broadcast", payload, key=b"k")
    bench.do("broadcast", b"other")
    bench.wait(10.0)
    bench.clear()
    bench.receive("b", gap_message(REQUEST, 10, 1, 0b111))
    assert [message.payload for message in bench.messages(Broadcast)] == [b"new", b"other"]
    assert gap_messages(bench, "b") == [(GONE, 10, 1, 1)]


def test_a_request_for_broadcasts_never_sent_gets_no_response():
    """Reporting them as gone would make peers discard them when they are sent later."""
    bench = bench_of_three()
    bench.receive("b", gap_message(REQUEST, 10, 1, 7))
    bench.do("broadcast", b"1")
    bench.wait(10.0)
    bench.clear()
    bench.receive("b", gap_message(REQUEST, 10, 2, 7))
    assert not bench.sent
    bench.receive("b", gap_message(REQUEST, 9, 1, 1))
    assert not bench.sent


def test_only_the_newest_broadcasts_are_kept_for_resending(monkeypatch):
    monkeypatch.setattr(gaps, "KEPT_MAX", 3)
    bench = bench_of_three()
    for number in range(1, 7):
        key = b"%d" % number
        bench.do("broadcast", key, key=key)
    bench.wait(10.0)
    bench.clear()
    bench.receive("b", gap_message(REQUEST, 10, 1, 0b111111))
    assert [message.counter for message in bench.messages(Broadcast)] == [4, 5, 6]
    assert gap_messages(bench, "b") == [(GONE, 10, 1, 0b111)]
    assert len(bench.engine._components.messaging.gaps._keyed) == 3


def bench_of_sender(count, size):
    """Return a bench that has sent ``count`` broadcasts and has finished gossiping them."""
    bench = bench_of_three(broadcast_burst=1_000_000)
    for _ in range(count):
        bench.do("broadcast", bytes(size))
    bench.wait(10.0)
    bench.clear()
    return bench


@pytest.mark.long
def test_one_packet_of_gap_requests_triggers_a_bounded_number_of_packets():
    """One forgeable packet of 270 bytes must not make a member send 400 packets to a peer."""
    bench = bench_of_sender(512, 950)
    bench.receive("b", *(gap_message(REQUEST, 10, first, 2**64 - 1) for first in range(1, 512, 64)))
    assert len(bench.sent) == ANSWERS_MAX


@pytest.mark.long
def test_a_partly_answered_gap_request_does_not_count_as_a_failed_retry():
    bench = bench_of_three()
    receive_broadcasts(bench, 1, 50)
    for _ in range(48):
        wait_retries(bench, 1)
        _, _, first, mask = gap_messages(bench, "a")[-1]
        receive_broadcasts(bench, first + (mask & -mask).bit_length() - 1)
    assert len(payloads_of(bench)) == 50
    assert bench.count("broadcast_missed") == 0


def test_resends_are_limited_per_member_and_in_total(monkeypatch):
    monkeypatch.setattr(gaps, "RESEND_BURST", 6)
    bench = bench_of_sender(5, 1000)
    for _ in range(2):
        for _ in range(10):
            bench.receive("b", gap_message(REQUEST, 10, 1, 0b11111))
        assert len(bench.messages(Broadcast, to="b")) == 3
    assert bench.count("broadcast_not_retold") > 0
    for _ in range(10):
        bench.receive("c", gap_message(REQUEST, 10, 1, 0b11111))
    assert len(bench.messages(Broadcast, to="c")) == 3
    bench.receive("a", gap_message(REQUEST, 10, 1, 0b11111))
    assert not bench.messages(Broadcast, to="a"), "two members' shares must use up the total"
    bench.engine._components.requests.forget("b")
    assert len(bench.engine._components.messaging.gaps._shares) == 2


def test_gap_recovery_rejects_commands_and_stream_requests():
    bench = bench_of_three()
    with pytest.raises(LocalProtocolError, match="gap recovery service has no commands"):
        bench.engine.call_service(GAP_RECOVERY_SERVICE, "x", token=1, now=bench.now)
    exchange = bench.accept("a")
    bench.frames(exchange, ServiceRequest("a", "me", GAP_RECOVERY_SERVICE, b"?"))
    refused = bench.frames_sent(exchange)[-1]
    assert isinstance(refused, Refusal)
    assert refused.text == "this service answers in packets"


def test_gap_requests_from_non_members_and_malformed_ones_are_ignored():
    bench = bench_of_three()
    bench.do("broadcast", b"x")
    bench.wait(10.0)
    bench.clear()
    bench.receive("nobody", gap_message(REQUEST, 10, 1, 1))
    bench.receive("b", ServiceNews(GAP_RECOVERY_SERVICE, b"?"))
    bench.receive("b", gap_message(7, 10, 1, 1))
    bench.receive("c", Dead(1, "b", "b"))
    bench.clear()
    bench.receive(address_of("b"), gap_message(REQUEST, 10, 1, 1))
    assert not bench.messages(Broadcast)
    assert bench.count("missed_malformed") == 2


# -- in-order delivery -----------------------------------------------------------------------------


def ordered():
    return bench_of_three(broadcasts_in_order=True)


def test_out_of_order_broadcasts_are_held_back_until_the_gap_is_filled():
    bench = ordered()
    receive_broadcasts(bench, 1, 3, 5)
    assert payloads_of(bench) == [b"1"]
    receive_broadcasts(bench, 4)
    assert payloads_of(bench) == [b"1"]
    receive_broadcasts(bench, 2)
    assert payloads_of(bench) == [b"1", b"2", b"3", b"4", b"5"]
    assert bench.engine._components.messaging.in_order.held == 0
    assert bench.engine._components.messaging.in_order.bytes == 0


def test_a_gap_of_one_origin_does_not_delay_other_origins():
    bench = ordered()
    receive_broadcasts(bench, 1, 3)
    bench.receive("b", Broadcast("c", 1, 1, b"of c"), Broadcast("c", 1, 3, b"last of c"))
    wait_retries(bench, 1)
    assert payloads_of(bench) == [b"1", b"of c"]
    bench.receive("b", Broadcast("c", 1, 2, b"next of c"))
    assert payloads_of(bench) == [b"1", b"of c", b"next of c", b"last of c"]


def test_held_back_broadcasts_are_delivered_when_gap_retries_run_out():
    bench = ordered()
    receive_broadcasts(bench, 1, 3, 5)
    wait_retries(bench, gaps.TRIES)
    assert payloads_of(bench) == [b"1"]
    wait_retries(bench, 1)
    assert payloads_of(bench) == [b"1", b"3", b"5"]
    receive_broadcasts(bench, 2)
    assert payloads_of(bench) == [b"1", b"3", b"5"], (
        "a late broadcast must not be delivered out of order"
    )
    assert bench.count("broadcast_too_late") == 1


def test_an_unfetched_broadcast_blocks_delivery_only_until_the_timeout():
    """A large broadcast counts as received once announced, although fetching it may take long."""
    bench = ordered()
    receive_broadcasts(bench, 1)
    bench.receive("b", Announce("a", 1, 2, len(LONG)))
    receive_broadcasts(bench, 3)
    bench.wait(1.0)
    receive_broadcasts(bench, 4, 6)
    bench.wait(ordering.HOLD_BACK_SECONDS - 1.1)
    assert payloads_of(bench) == [b"1"]
    bench.wait(0.2)
    assert payloads_of(bench) == [b"1", b"3", b"4", b"6"], "5 must already have been given up"
    assert bench.count("broadcast_not_awaited") == 1
    respond_to_fetch(bench)
    assert bench.count("broadcast_too_late") == 1


def test_each_gap_has_its_own_hold_back_timeout():
    bench = ordered()
    bench.receive("b", Announce("a", 1, 2, 5), Announce("a", 1, 4, 5))
    receive_broadcasts(bench, 1, 3)
    bench.wait(2.0)
    receive_broadcasts(bench, 5)
    bench.receive("b", Announce("c", 1, 2, 5), Broadcast("c", 1, 1, b"c1"))
    bench.receive("b", Broadcast("c", 1, 3, b"c3"))
    bench.wait(ordering.HOLD_BACK_SECONDS - 1.9)
    assert payloads_of(bench) == [b"1", b"c1", b"3"]
    bench.wait(2.0)
    assert payloads_of(bench) == [b"1", b"c1", b"3", b"5", b"c3"]


def test_a_large_broadcast_is_delivered_in_order():
    bench = ordered()
    receive_broadcasts(bench, 1)
    bench.receive("b", Announce("a", 1, 2, len(LONG)))
    receive_broadcasts(bench, 3)
    respond_to_fetch(bench)
    assert payloads_of(bench) == [b"1", LONG, b"3"]


def test_broadcasts_reported_gone_do_not_block_delivery():
    bench = ordered()
    receive_broadcasts(bench, 1, 5)
    wait_retries(bench, 1)
    bench.receive("a", gap_message(GONE, 1, 2, 0b110))
    assert payloads_of(bench) == [b"1"]
    receive_broadcasts(bench, 3)  # a last copy that was still in flight
    bench.receive("a", gap_message(GONE, 1, 2, 0b001))
    assert payloads_of(bench) == [b"1", b"3", b"5"]
    assert bench.engine._components.messaging.in_order.held == 0


def test_a_broadcast_received_before_it_is_reported_gone_is_delivered():
    """Otherwise the broadcast is never delivered, and its bytes are never released."""
    bench = ordered()
    receive_broadcasts(bench, 1, 5)
    wait_retries(bench, 1)
    receive_broadcasts(bench, 3)
    bench.receive("b", Announce("a", 1, 4, len(LONG)))
    bench.receive("a", gap_message(GONE, 1, 2, 0b110))
    receive_broadcasts(bench, 2)
    assert payloads_of(bench) == [b"1", b"2", b"3"]
    respond_to_fetch(bench)
    assert payloads_of(bench) == [b"1", b"2", b"3", LONG, b"5"]
    assert bench.count("broadcast_gone") == 0
    assert bench.engine._components.messaging.in_order.bytes == 0


@pytest.mark.long
def test_an_unrequested_gap_blocks_delivery_only_for_the_reordering_time(monkeypatch):
    """A returning member that promptly gets all it requested must not wait 5 s to deliver it."""
    bench = ordered()
    receive_broadcasts(bench, 1)
    bench.receive("b", Announce("a", 1, 2, len(LONG)))
    receive_broadcasts(bench, 1000)
    receive_broadcasts(bench, 500)
    wait_retries(bench, 1)
    for start in range(1000 - gaps.ASKED_MAX, 1000, gaps.BITS):
        receive_broadcasts(bench, *range(start, start + gaps.BITS))
    assert payloads_of(bench) == [b"1"], "delivery must wait for the large broadcast being fetched"
    respond_to_fetch(bench)
    later = [500, *range(1000 - gaps.ASKED_MAX, 1001)]
    assert payloads_of(bench) == [b"1", LONG, *(b"%d" % each for each in later)]
    monkeypatch.setattr(gaps, "GAPS_MAX", 0)
    receive_broadcasts(bench, 1002)
    assert payloads_of(bench)[-1] == b"1000"
    wait_retries(bench, 1)
    assert payloads_of(bench)[-1] == b"1002"
    assert bench.count("broadcast_not_awaited") == 0


def test_a_duplicate_does_not_replace_a_held_broadcast_after_window_eviction():
    bench = ordered()
    receive_broadcasts(bench, 1, 3)
    bench.engine._components.messaging.gaps._seen._windows.clear()
    receive_broadcasts(bench, 3, 2)
    assert payloads_of(bench) == [b"1", b"2", b"3"]
    assert bench.engine._components.messaging.in_order.bytes == 0


def test_only_the_first_broadcasts_of_an_origin_wait_for_the_reordering_time():
    bench = ordered()
    receive_broadcasts(bench, 7, 6)
    assert payloads_of(bench) == []
    bench.wait(overtaking_time(bench.config) + 0.01)
    assert payloads_of(bench) == [b"6", b"7"]
    receive_broadcasts(bench, 8)
    assert payloads_of(bench) == [b"6", b"7", b"8"]
    assert bench.count("broadcast_not_awaited") == 0


def test_a_new_epoch_flushes_held_broadcasts_and_restarts_the_sequence():
    bench = ordered()
    receive_broadcasts(bench, 1, 3, 4)
    bench.know("a", incarnation=7)
    receive_broadcasts(bench, 1, 2, epoch=7)
    assert payloads_of(bench) == [b"1", b"3", b"4", b"1", b"2"]


@pytest.mark.parametrize(("limit", "value"), [("HELD_BACK_MAX", 3), ("HELD_BACK_BYTES_MAX", 4)])
def test_a_full_hold_back_buffer_releases_the_longest_waiting_origin(monkeypatch, limit, value):
    monkeypatch.setattr(ordering, limit, value)
    bench = ordered()
    receive_broadcasts(bench, 1, 3)
    bench.wait(0.1)
    bench.receive("b", *(Broadcast("c", 1, each, b"c") for each in (1, 3, 4)))
    assert payloads_of(bench) == [b"1", b"c"]
    bench.receive("b", Broadcast("c", 1, 5, b"cc"))
    assert payloads_of(bench) == [b"1", b"c", b"3"]


def test_the_origin_limit_evicts_an_origin_and_delivers_its_held_broadcasts(monkeypatch):
    monkeypatch.setattr(ordering, "ORIGINS_MAX", 1)
    bench = ordered()
    receive_broadcasts(bench, 1, 3)
    bench.receive("b", Broadcast("c", 1, 1, b"of c"))
    assert payloads_of(bench) == [b"1", b"3", b"of c"]


@pytest.mark.history(20, quick=0)
def test_random_delay_and_loss_preserve_order_and_leave_nothing_held_back(gossip_seed):
    rng = random.Random(gossip_seed)
    bench = ordered()
    arrivals = sorted(
        (0.02 * counter + rng.expovariate(3.0), counter)
        for counter in range(1, 300)
        if rng.random() < 0.9
    )
    began = bench.now
    for at, counter in arrivals:
        bench.wait(max(0.0, began + at - bench.now))
        receive_broadcasts(bench, counter)
    bench.wait(ordering.HOLD_BACK_SECONDS + 1.0)
    delivered = [int(payload) for payload in payloads_of(bench)]
    assert delivered == sorted(set(delivered))
    assert len(delivered) + bench.count("broadcast_too_late") == len(arrivals)
    held = bench.engine._components.messaging.in_order
    assert (held.held, held.bytes, held._waiting) == (0, 0, {})


@pytest.mark.parametrize(
    ("size", "is_certain"),
    [(10, True), (500, False), (5000, True), (LAZY_PUSH_BYTES_MAX + 1, False)],
    ids=["fits a packet", "exceeds a packet", "announced", "too long"],
)
def test_the_cost_of_a_broadcast_is_certain_only_if_its_size_must_be_accepted(size, is_certain):
    bench = Bench(packet_limit=400, lazy_bytes=1000)
    cost = bench.engine.messaging.certain_cost(bytes(size))
    assert (cost is not None) == is_certain
    if is_certain:
        assert cost >= 1.0
        bench.do("broadcast", bytes(size))


def test_a_counter_that_looks_like_the_first_of_a_process_does_not_overtake_a_held_one():
    bench = bench_of_three(broadcasts_in_order=True)
    receive_broadcasts(bench, LIFE_STEP, LIFE_STEP + 1)
    wait_retries(bench, 1)
    assert list(map(int, payloads_of(bench))) == [LIFE_STEP, LIFE_STEP + 1]
