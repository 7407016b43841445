"""Lazy push: large broadcasts are announced by gossip, fetched by stream, delivered once."""

import struct

import attrs
import pytest

from tests.engine.bench import Bench, address_of, bench_of_three
from tests.engine.messaging.fetches import LONG, last_fetch, respond_to_fetch
from trio_gossip._model.addresses import Address
from trio_gossip._model.errors import BroadcastRateError, LocalProtocolError
from trio_gossip._model.events import Delivery, MessageReceived
from trio_gossip._model.failures import DialFailure
from trio_gossip.codec.messages import (
    LAZY_PUSH_BYTES_MAX,
    Announce,
    Broadcast,
    Dead,
    Refusal,
    ServiceAnswer,
    ServiceNews,
    ServiceRequest,
)
from trio_gossip.engine import _fetching as fetching
from trio_gossip.engine._messaging import gaps, lazy_push
from trio_gossip.engine._messaging.messages import LAZY_PUSH_UNIT
from trio_gossip.testing import Simulation

ANNOUNCEMENT = Announce("a", 1, 7, len(LONG))


def request_to(bench, mark, source="a"):
    """Request a large broadcast from the engine, and return the response frame."""
    exchange = bench.accept(source)
    bench.frames(exchange, ServiceRequest(source, "me", lazy_push.LAZY_PUSH_SERVICE, mark))
    return bench.frames_sent(exchange)[-1]


def test_a_large_broadcast_is_announced_and_served_on_request():
    bench = bench_of_three()
    bench.do("broadcast", LONG)
    bench.wait(3.0)
    assert not bench.messages(Broadcast)
    announced = bench.messages(Announce)
    assert set(map(tuple_of, announced)) == {("me", 10, 1, len(LONG))}
    assert len(announced) == bench.config.transmit_floor
    mark = (10).to_bytes(8, "big") + (1).to_bytes(8, "big") + b"me"
    assert request_to(bench, mark) == ServiceAnswer(LONG)
    refused = request_to(bench, mark + b"x")
    assert isinstance(refused, Refusal)
    assert refused.text == "this broadcast is not held here"


def tuple_of(message):
    return message.origin, message.epoch, message.counter, message.size


def test_an_announced_broadcast_is_fetched_delivered_once_and_reannounced():
    bench = bench_of_three()
    bench.receive("b", ANNOUNCEMENT)
    bench.receive("c", ANNOUNCEMENT)
    assert len(bench.opened()) == 1, "only one announcer must be asked"
    assert not bench.messages(Announce), "an unfetched broadcast must not be announced"
    assert last_fetch(bench)[2] == address_of("b")
    bench.outputs.pop()  # the request frame, which was read above
    exchange = bench.opened()[-1].exchange
    bench.frames(exchange, ServiceAnswer(LONG))
    assert bench.seen(MessageReceived) == [MessageReceived("a", LONG, Delivery.BROADCAST)]
    bench.receive("c", ANNOUNCEMENT)
    bench.wait(3.0)
    assert len(bench.opened()) == 1
    assert bench.count("broadcast_repeated") == 1
    assert len(bench.seen(MessageReceived)) == 1
    assert {tuple_of(message) for message in bench.messages(Announce)} == {tuple_of(ANNOUNCEMENT)}
    assert not bench.messages(Announce, to="b"), "the announcer must not get it back"


def test_a_bad_response_or_timeout_moves_the_fetch_to_the_next_announcer():
    bench = bench_of_three()
    bench.receive("b", ANNOUNCEMENT)
    bench.receive("c", ANNOUNCEMENT, ANNOUNCEMENT)
    order = [last_fetch(bench)[2]]
    bench.frames(bench.opened()[-1].exchange, ServiceAnswer(b"short"))
    order.append(last_fetch(bench)[2])
    late = bench.opened()[-1].exchange
    bench.wait(fetching.FETCH_SECONDS)
    order.append(last_fetch(bench)[2])
    failed = bench.opened()[-1].exchange
    bench.do("exchange_failed", failed, DialFailure.REFUSED)
    assert bench.count("parcel_refused") == 2
    assert order == [address_of("b"), address_of("c"), address_of("b")]
    assert not bench.seen(MessageReceived)
    bench.frames(late, ServiceAnswer(LONG))
    assert len(bench.seen(MessageReceived)) == 1, "a late response must be accepted"
    bench.receive("b", ANNOUNCEMENT)
    assert bench.count("broadcast_repeated") == 1


def test_an_unanswered_fetch_is_given_up_after_the_timeout():
    bench = bench_of_three()
    bench.receive("b", ANNOUNCEMENT)
    bench.wait(fetching.GIVE_UP_SECONDS + 1.0)
    assert bench.count("parcel_lost") == 1
    assert len(bench.opened()) == round(fetching.GIVE_UP_SECONDS / fetching.FETCH_SECONDS)
    bench.wait(5.0)
    assert len(bench.opened()) == round(fetching.GIVE_UP_SECONDS / fetching.FETCH_SECONDS)


def test_a_failed_fetch_retries_its_announcer_later_and_a_new_one_at_once():
    bench = bench_of_three()
    bench.receive("b", ANNOUNCEMENT)
    respond_to_fetch(bench, b"short")
    assert len(bench.opened()) == 1
    bench.wait(fetching.FETCH_SECONDS)
    respond_to_fetch(bench, b"short")
    bench.receive("c", ANNOUNCEMENT)
    assert [each.address for each in bench.opened()] == list(map(address_of, "bbc"))


def test_a_fetch_is_not_retried_from_an_announcer_that_left():
    bench = bench_of_three()
    bench.receive("b", ANNOUNCEMENT)
    bench.receive("a", Dead(1, "b", "b"))
    bench.wait(fetching.FETCH_SECONDS)
    assert len(bench.opened()) == 1
    assert bench.count("parcel_refused") == 1


def test_a_broadcast_is_fetched_from_a_left_member_only_while_it_lingers():
    """A large broadcast sent just before exit must be fetched, not only announced."""
    bench = bench_of_three()
    bench.receive("a", Dead(1, "a", "a"))
    bench.receive("a", ANNOUNCEMENT)
    assert respond_to_fetch(bench)
    assert bench.seen(MessageReceived)
    bench.wait(bench.config.leave_linger + 0.1)
    bench.receive("a", attrs.evolve(ANNOUNCEMENT, counter=8))
    assert len(bench.opened()) == 1


def test_announcements_from_unknown_peers_or_origins_are_not_fetched():
    bench = bench_of_three()
    bench.receive(Address("h-stranger", 1), ANNOUNCEMENT)
    bench.receive("b", Announce("nobody", 1, 1, 5))
    bench.receive("b", Announce("a", 99, 1, 5))
    assert bench.count("broadcast_of_unknown") == 3
    bench.receive("b", Announce("me", 10, 1, 5))
    assert bench.count("broadcast_repeated") == 1
    assert not bench.opened()


def test_concurrent_fetches_per_announcer_are_bounded():
    bench = bench_of_three()
    for number in range(fetching.WANTED_EACH_MAX + 5):
        bench.receive("b", Announce("a", 1, number + 1, 10))
    assert len(bench.opened()) == fetching.WANTED_EACH_MAX
    assert bench.count("parcel_not_fetched") == 5
    exchange = bench.opened()[0].exchange
    bench.do("exchange_opened", exchange)
    bench.frames(exchange, ServiceAnswer(b"0123456789"))
    bench.receive("b", Announce("a", 1, fetching.WANTED_EACH_MAX + 3, 10))
    assert len(bench.opened()) == fetching.WANTED_EACH_MAX + 1, (
        "a skipped fetch must not count as delivered"
    )


@pytest.mark.long
def test_an_unresponsive_announcer_leaves_fetch_and_request_slots_free():
    """One packet of 64 announcements must not block other senders' large broadcasts.

    Nor may it use up the request slots that all of the receiver's services share.
    """
    bench = bench_of_three()
    bench.receive("b", *(Announce("b", 1, number + 1, 10) for number in range(64)))
    bench.wait(5 * fetching.FETCH_SECONDS)
    assert {each.address for each in bench.opened()} == {address_of("b")}
    assert bench.engine._components.requests.in_flight == fetching.WANTED_EACH_MAX
    bench.receive("b", ANNOUNCEMENT)
    assert bench.count("parcel_not_fetched") == 1
    bench.receive("c", ANNOUNCEMENT)
    bench.receive("b", ANNOUNCEMENT)
    assert last_fetch(bench)[2] == address_of("c")
    bench.wait(fetching.FETCH_SECONDS)
    assert last_fetch(bench)[2] == address_of("c"), "the fetch from b is still pending"
    bench.frames(bench.opened()[-1].exchange, ServiceAnswer(LONG))
    assert [event.payload for event in bench.seen(MessageReceived)] == [LONG]


def test_a_stalled_first_fetch_of_an_epoch_sends_a_gap_request_to_the_origin(monkeypatch):
    monkeypatch.setattr(gaps, "ASK_RATE", 1.0)
    bench = bench_of_three()
    bench.receive("b", ANNOUNCEMENT)
    bench.receive(
        "b", attrs.evolve(ANNOUNCEMENT, counter=8), attrs.evolve(ANNOUNCEMENT, origin="c")
    )
    assert not bench.messages(ServiceNews), "the fetch is still in progress"
    bench.wait(fetching.FETCH_SECONDS)
    [(_, *requested)] = [struct.unpack(">BQQQ", m.payload) for m in bench.messages(ServiceNews)]
    assert requested == [1, 7, 1], "the rate limit allows a request for only one of two epochs"
    assert bench.messages(ServiceNews, to="a")


@pytest.mark.long
def test_concurrent_fetches_across_all_announcers_are_bounded():
    bench = Bench()
    names = [f"n{number}" for number in range(fetching.WANTED_MAX // fetching.WANTED_EACH_MAX + 1)]
    bench.know("a", *names)
    for first, name in enumerate(names):
        counters = range(1 + 100 * first, 1 + 100 * first + fetching.WANTED_EACH_MAX)
        bench.receive(name, *(Announce("a", 1, counter, 10) for counter in counters))
    assert len(bench.engine._components.messaging.lazy_push._fetches) == fetching.WANTED_MAX
    assert bench.count("parcel_not_fetched") == fetching.WANTED_EACH_MAX


def test_the_number_of_announcers_per_fetch_is_bounded():
    bench = Bench()
    names = [f"n{number}" for number in range(fetching.ANNOUNCERS_MAX + 4)]
    bench.know("a", *names)
    for name in names:
        bench.receive(name, ANNOUNCEMENT)
    (fetch,) = bench.engine._components.messaging.lazy_push._fetches.values()
    assert fetch.untried + fetch.tried == [*names[fetching.ANNOUNCERS_MAX - 1 :: -1]]


def test_held_payloads_expire_and_are_bounded_in_bytes():
    bench = bench_of_three(broadcast_burst=1048576)
    held = bench.engine._components.messaging.lazy_push
    size = LAZY_PUSH_BYTES_MAX
    for _ in range(lazy_push.HELD_BYTES_MAX // size + 2):
        bench.do("broadcast", bytes(size))
    assert held.bytes == lazy_push.HELD_BYTES_MAX
    assert bench.count("parcel_dropped") == 2
    bench.wait(lazy_push.HOLD_SECONDS + 1.0)
    assert held.bytes == 0
    assert not held._held


def test_an_expired_broadcast_is_not_announced_to_new_members():
    """If a lone member kept announcements queued, later peers would fetch in vain."""
    bench = Bench()
    bench.do("broadcast", LONG)
    bench.do("broadcast", b"short")
    bench.wait(lazy_push.HOLD_SECONDS + 1.0)
    assert bench.count("parcel_untold") == 1
    bench.know("a", "b")
    bench.wait(5.0)
    assert bench.messages(Broadcast)
    assert not bench.messages(Announce)


def test_expiry_of_a_superseded_broadcast_keeps_its_replacement_queued():
    bench = Bench()
    bench.do("broadcast", LONG, key=b"k")
    bench.do("broadcast", b"short", key=b"k")
    bench.do("broadcast", LONG, key=b"l")
    bench.wait(lazy_push.HOLD_SECONDS - 1.0)
    bench.do("broadcast", LONG, key=b"l")
    bench.wait(2.0)
    assert bench.count("parcel_untold") == 0
    bench.know("a", "b")
    bench.wait(5.0)
    assert {message.payload for message in bench.messages(Broadcast)} == {b"short"}
    assert {message.counter for message in bench.messages(Announce)} == {4}


def test_a_short_broadcast_over_the_packet_limit_is_announced():
    bench = Bench(packet_limit=900)
    bench.know("a", "b")
    bench.do("broadcast", bytes(1000))
    bench.do("broadcast", bytes(800))
    bench.wait(3.0)
    assert {message.size for message in bench.messages(Announce)} == {1000}
    assert {len(message.payload) for message in bench.messages(Broadcast)} == {800}


def test_each_fetch_has_its_own_retry_timer():
    bench = bench_of_three()
    bench.receive("b", ANNOUNCEMENT)
    bench.wait(0.4)
    bench.receive("b", Announce("a", 1, 8, 10))
    assert len(bench.opened()) == 2
    bench.wait(0.7)
    assert len(bench.opened()) == 3
    bench.wait(0.4)
    assert len(bench.opened()) == 4


def test_large_broadcasts_have_a_size_limit_and_a_rate_limit():
    bench = Bench(broadcast_burst=100)
    with pytest.raises(LocalProtocolError, match="over the limit of 65536 bytes"):
        bench.engine.broadcast(bytes(LAZY_PUSH_BYTES_MAX + 1), now=bench.now)
    for _ in range(100 * LAZY_PUSH_UNIT // 50_000):
        bench.do("broadcast", bytes(50_000))
    with pytest.raises(BroadcastRateError):
        bench.engine.broadcast(bytes(50_000), now=bench.now)


def test_a_broadcast_fetched_from_the_only_peer_is_not_reannounced():
    bench = Bench()
    bench.know("a")
    bench.receive("a", ANNOUNCEMENT)
    respond_to_fetch(bench)
    assert bench.engine.statistics().user_queue == 0


def test_the_lazy_push_service_rejects_commands():
    bench = Bench()
    with pytest.raises(LocalProtocolError, match="no commands; use broadcast"):
        bench.engine.call_service(lazy_push.LAZY_PUSH_SERVICE, None, token=1, now=bench.now)


@pytest.mark.long
def test_a_large_broadcast_reaches_all_members_with_one_transfer_each():
    simulation = Simulation(5, latency=(0.0005, 0.0015), loss=0.05)
    names = [f"n{number:02}" for number in range(40)]
    simulation.start_converged(names)
    simulation.run(1.0)
    payload = bytes(range(256)) * 200
    began = simulation.now
    simulation.do("n03", "broadcast", payload)
    simulation.run(10.0)
    last = 0.0
    given = 0
    for name, process in simulation.processes.items():
        got = [time for time, event in process.events if isinstance(event, MessageReceived)]
        assert len(got) == (name != "n03")
        last = max(last, *got, 0.0)
        counters = process.engine.statistics().counters
        assert "parcel_lost" not in counters
        given += counters.get("parcel_given", 0)
    assert last - began < 2.0
    assert given == len(names) - 1, "each member must fetch the payload once"


def test_a_held_broadcast_is_not_fetched_again_after_window_eviction():
    bench = bench_of_three()
    bench.receive("b", ANNOUNCEMENT)
    respond_to_fetch(bench)
    bench.engine._components.messaging.gaps._seen._windows.clear()
    bench.receive("c", ANNOUNCEMENT)
    assert len(bench.opened()) == 1
    assert bench.count("broadcast_repeated") == 1


def test_a_second_fetch_response_is_not_delivered_again():
    bench = bench_of_three()
    bench.receive("b", ANNOUNCEMENT)
    first = last_fetch(bench)[0]
    bench.wait(fetching.FETCH_SECONDS)
    respond_to_fetch(bench)
    bench.frames(first, ServiceAnswer(LONG))
    assert len(bench.seen(MessageReceived)) == 1
    assert bench.count("parcel_refused") == 0


@pytest.mark.parametrize(("size", "is_announced"), [(100, False), (101, True)])
def test_a_payload_over_lazy_bytes_is_announced_although_it_fits_a_packet(size, is_announced):
    bench = bench_of_three(lazy_bytes=100)
    bench.do("broadcast", bytes(size))
    bench.wait(0.01)
    assert bool(bench.messages(Announce)) == is_announced
    assert bool(bench.messages(Broadcast)) != is_announced


def test_no_fetch_is_awaited_for_a_broadcast_that_was_made_while_alone():
    bench = Bench()
    bench.do("broadcast", LONG)
    bench.know("a")
    bench.do("broadcast", LONG)
    assert bench.engine.unfetched_broadcasts() == {2}


def test_the_numbers_in_another_members_announcement_do_not_raise_our_incarnation():
    bench = Bench(incarnation=10)
    bench.know("a", incarnation=10)
    bench.receive("a", Announce("a", 10, 7, len(LONG)))
    assert bench.engine.local.incarnation == 10
