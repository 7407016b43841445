"""What a member keeps of its events, and what ``/events``, ``/stream`` and the page show of it."""

import base64
import json
import sys
import tracemalloc
from functools import partial

import pytest
import trio

from tests.drivers import driver_of
from tests.web.live_page import ask, shows, with_token
from trio_gossip import Config, ContactLost, Lagged, MessageReceived, serve_cluster
from trio_gossip.web import serve_page
from trio_gossip.web._app import Site
from trio_gossip.web._event_log import (
    EVENTS_KEPT,
    MESSAGES_KEPT,
    PAYLOAD_BYTES_KEPT,
    SMALL_PAYLOAD_BYTES,
    EventLog,
)
from trio_gossip.web._event_records import timed_record
from trio_gossip.web._event_stream import send_event_stream
from trio_gossip_transports import MemoryNetwork

HALF = PAYLOAD_BYTES_KEPT // 2
SMALL = SMALL_PAYLOAD_BYTES
LARGE = SMALL + 1


def records_after(events):
    log = EventLog()
    for index, event in enumerate(events):
        log.add(event, 10_000.0 - index)  # the order must not depend on the clock
    return log.records(has_payloads=True)


@pytest.fixture
def peak_bytes():
    """Yield a function that returns the most memory that the test has had allocated."""
    tracemalloc.start()
    yield lambda: tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()


@pytest.mark.parametrize(
    ("sizes", "kept"),
    [
        pytest.param([HALF, HALF], [HALF, HALF], id="exactly full"),
        pytest.param([HALF, HALF + 1], [0, HALF + 1], id="one byte more"),
        pytest.param([LARGE, LARGE, 2 * HALF], [0, 0, 2 * HALF], id="one displaces several"),
        pytest.param([LARGE, 2 * HALF + 1, 1], [LARGE, 0, 1], id="too large to displace any"),
        pytest.param([SMALL, 2 * HALF, SMALL], [SMALL, 2 * HALF, SMALL], id="small ones are apart"),
        pytest.param([SMALL] * MESSAGES_KEPT, [SMALL] * MESSAGES_KEPT, id="all are small"),
        pytest.param([0], [0], id="empty"),
    ],
)
def test_the_newest_payloads_are_whole_and_the_others_are_marked_as_dropped(sizes, kept):
    records = records_after(MessageReceived("b", b"x" * size) for size in sizes)
    assert [record["size"] for record in records] == sizes
    assert [len(record["payload"]) for record in records] == kept
    for record in records:
        assert record.get("payload_dropped", False) == (len(record["payload"]) < record["size"])


def test_messages_do_not_displace_other_events():
    messages = [MessageReceived(str(index), bytes(1000)) for index in range(MESSAGES_KEPT + 1)]
    first, *middle, last = records_after([ContactLost(), *messages, Lagged(1)])
    assert first == {"time": 10_000.0, "event": "contact_lost"}
    assert [record["sender"] for record in middle] == [message.sender for message in messages[1:]]
    assert last["event"] == "lagged"


def test_the_oldest_of_the_other_events_are_discarded():
    records = records_after([Lagged(1), *[ContactLost()] * EVENTS_KEPT])
    assert [record["event"] for record in records] == ["contact_lost"] * EVENTS_KEPT


def test_lags_with_only_messages_between_them_are_added_up():
    events = [Lagged(1), ContactLost(), Lagged(2), MessageReceived("b", b""), Lagged(3)]
    assert [record.get("missed") for record in records_after(events)] == [1, None, None, 5]


@pytest.mark.parametrize(
    ("count", "size"), [(200, 100_000), pytest.param(5000, 0, marks=pytest.mark.long)]
)
def test_neither_large_nor_empty_messages_pile_up(peak_bytes, count, size):
    log = EventLog()
    for _ in range(count):
        log.add(MessageReceived("b", b"\xff" * size), 0.0)
    assert peak_bytes() < 2 * PAYLOAD_BYTES_KEPT


def test_a_large_payload_is_freed_when_its_message_is_discarded():
    payload = bytes(LARGE)
    references = sys.getrefcount(payload)
    log = EventLog()
    log.add(MessageReceived("b", payload), 0.0)
    for _ in range(MESSAGES_KEPT):
        log.add(MessageReceived("b", b""), 0.0)
    remaining = sys.getrefcount(payload)
    assert remaining == references


@pytest.mark.long
@pytest.mark.parametrize("query", ["", "payloads=1", "payloads=0", "readable=1&payloads=0"])
async def test_both_routes_give_the_size_and_leave_payloads_out_on_request(gossip_network, query):
    expected = {"event": "message_received", "sender": "b", "delivery": "stream", "size": 2}
    if "payloads=0" in query:
        expected |= {"payload": "", "payload_dropped": True}
    else:
        expected |= {"payload": "a\\xff", "payload_base64": base64.b64encode(b"a\xff").decode()}

    scope = {"type": "http", "method": "GET", "path": "/stream", "query_string": query.encode()}
    response, parts = trio.open_memory_channel(100)
    async with gossip_network.clusters("a", "b") as (a, b), trio.open_nursery() as nursery:
        site = Site(a, "")
        nursery.start_soon(site.keep_events)
        nursery.start_soon(site.app, scope, trio.sleep_forever, response.send)
        await parts.receive()  # the headers
        with a.events():
            await b.send_reliable("a", b"a\xff")
        streamed = json.loads((await parts.receive())["body"].removeprefix(b"data: "))
        _, _, body = await ask(site.app, f"/events?{query}")
        nursery.cancel_scope.cancel()

    for record in (streamed, json.loads(body)["events"][-1]):
        del record["time"]
        assert record == expected


def test_a_payload_that_is_too_large_to_keep_is_still_streamed_whole():
    payload = b"x" * (PAYLOAD_BYTES_KEPT + 1)
    record = timed_record(MessageReceived("b", payload), 0.0, has_payloads=True)
    assert record["payload"] == payload


@pytest.mark.long
@pytest.mark.sockets
async def test_the_page_shows_senders_and_sizes_and_keeps_a_join_in_view(browser):
    def open_page(address):
        browser.visit(with_token(address))
        shows(browser, "live", "#link")

    def check_cards():
        shows(browser, "b sent 2 KiB", "#messages")
        shows(browser, "b joined", "#events")
        assert browser.value("find('messages').childElementCount === EVENTS_SHOWN")
        events = browser.value("find('events').innerText")
        assert "b sent" not in events
        assert events.count("lagged") == 1

    network = MemoryNetwork()
    async with trio.open_nursery() as nursery:
        a = await nursery.start(serve_cluster, Config.local(name="a"), network.transport("a"))
        b = await nursery.start(serve_cluster, Config.local(name="b"), network.transport("b"))
        async with serve_page(a, "127.0.0.1:0") as page:
            await trio.to_thread.run_sync(open_page, page)
            await b.join([a.local.address])
            with a.events():
                for _ in range(MESSAGES_KEPT):
                    await b.send_reliable("a", b"small")
                driver_of(a).publish(Lagged(1))
                driver_of(a).publish(Lagged(1))
                await b.send_reliable("a", bytes(2048))
            await trio.to_thread.run_sync(check_cards)  # filled from /stream
            await trio.to_thread.run_sync(open_page, page)
            await trio.to_thread.run_sync(check_cards)  # filled from /events
        nursery.cancel_scope.cancel()

    routes = (f"{page}events", f"{page}stream")
    asked = {request for request in browser.requests if request.startswith(routes)}
    assert asked == {f"{page}events?payloads=0", f"{page}stream?readable=1&payloads=0"}
    assert browser.problems == []


@pytest.mark.history(5, quick=0)
async def test_a_stream_batches_keys_and_ends_only_after_the_last_change(gossip_network):
    bodies = []

    async def send(message):
        bodies.append(message.get("body", b""))

    async with trio.open_nursery() as nursery, gossip_network.cluster("a") as a:
        for number in range(100):
            a.shared.set_text(f"key-{number}", "x" * 1000)
        stream = partial(send_event_stream, is_readable=False, has_payloads=True)
        nursery.start_soon(stream, a, trio.sleep_forever, send)
        await gossip_network.run_for(1)
        a.shared.set_text("last", "word")
    sizes = [body.count(b"state_changed") for body in bodies]
    assert sum(sizes) == 101
    assert 10 < max(sizes) < 20
    assert bodies[-1] == b""
