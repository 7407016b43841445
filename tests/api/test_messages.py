"""Application messages (broadcasts, datagrams and reliable messages) and pings."""

import itertools
from collections import Counter
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from tests.runtime.world import World, next_of, seed_of, soon, until
from trio_gossip import (
    Config,
    Delivery,
    LocalProtocolError,
    MessageReceived,
    PeerUnreachableError,
    RemoteProtocolError,
)

# -- broadcasts ------------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("faults", [{}, {"loss": 0.1, "duplicate": 0.3, "reorder": 0.3}])
async def test_each_member_delivers_each_broadcast_once(nursery, faults):
    world = World(nursery)
    clusters = await world.cluster_of("abcdefgh")
    world.network.set_faults(**faults)
    received = [world.listen([cluster], MessageReceived) for cluster in clusters]
    payloads = [b"%d" % number for number in range(20)]
    for payload in payloads:
        clusters[0].broadcast(payload)
    await trio.sleep(20)
    once = Counter(MessageReceived("a", payload, Delivery.BROADCAST) for payload in payloads)
    assert [Counter(each) for each in received] == [Counter()] + [once] * 7


@pytest.mark.long
async def test_a_broadcast_replaces_a_queued_broadcast_with_the_same_key(world):
    a, b = await world.cluster_of("ab")
    await trio.sleep(20)
    with b.events() as events:
        for payload in (b"old", b"newer", b"newest"):
            a.broadcast(payload, key=b"topic")
        a.broadcast(b"other", key=b"other topic")
        received = {(await next_of(events, MessageReceived)).payload for _ in range(2)}
        with trio.move_on_after(30):
            await next_of(events, MessageReceived)
            pytest.fail("a replaced broadcast was delivered")
    assert received == {b"newest", b"other"}


@pytest.mark.long
async def test_a_long_broadcast_reaches_the_others_by_stream(world):
    a, b, c = await world.cluster_of("abc")
    payload = bytes(range(256)) * 256
    with b.events() as of_b, c.events() as of_c:
        a.broadcast(payload)
        for events in (of_b, of_c):
            message = await next_of(events, MessageReceived)
            assert (message.sender, message.payload) == ("a", payload)
            assert message.delivery is Delivery.BROADCAST
    with pytest.raises(LocalProtocolError, match="over the limit of 65536 bytes"):
        a.broadcast(bytes(65537))


@pytest.mark.long
async def test_a_broadcast_too_large_for_a_packet_is_refused_at_the_call(world):
    a, b = await world.cluster_of("ab", lazy_bytes=65536)
    with pytest.raises(LocalProtocolError, match="does not fit a packet of 1400 bytes"):
        a.broadcast(bytes(1400))
    size = 1400
    while True:
        size -= 1
        try:
            a.broadcast(bytes(size))
        except LocalProtocolError:
            continue
        break
    assert size > 1300
    with b.events() as events:
        assert (await next_of(events, MessageReceived)).payload == bytes(size)


@pytest.mark.long
@pytest.mark.parametrize("payload", ["text", bytearray(b"x"), memoryview(b"x"), None])
async def test_payloads_are_bytes(world, payload):
    a, _ = await world.cluster_of("ab")
    for call in (a.broadcast, lambda payload: a.send("b", payload)):
        with pytest.raises(TypeError, match="payload must be bytes"):
            call(payload)
    with pytest.raises(TypeError, match="payload must be bytes"):
        await a.send_reliable("b", payload)


# -- datagrams -------------------------------------------------------------------------------------


@pytest.mark.long
async def test_a_datagram_reaches_one_member_only(world):
    a, b, c = await world.cluster_of("abc")
    with b.events() as at_b, c.events() as at_c:
        a.send("b", b"hello")
        member = a.member("b")
        a.send(member, b"")
        first, second = [await next_of(at_b, MessageReceived) for _ in range(2)]
        assert first == MessageReceived("a", b"hello", Delivery.DATAGRAM)
        assert second == MessageReceived("a", b"", Delivery.DATAGRAM)
        with trio.move_on_after(5):
            await next_of(at_c, MessageReceived)
            pytest.fail("the datagram reached a member other than its recipient")


async def test_a_member_may_send_to_itself(world):
    a = await world.start("a")
    with a.events() as events:
        a.send("a", b"note")
        assert (await next_of(events, MessageReceived)).payload == b"note"
        await a.send_reliable("a", b"note 2")
        assert (await next_of(events, MessageReceived)).payload == b"note 2"


@pytest.mark.long
async def test_sending_to_an_unknown_or_departed_member_raises(world):
    a, b = await world.cluster_of("ab")
    await b.leave()
    for name in ("stranger", "b"):
        with pytest.raises(LocalProtocolError, match="not an alive or suspect member"):
            a.send(name, b"")
        with pytest.raises(LocalProtocolError, match="not an alive or suspect member"):
            await a.send_reliable(name, b"")
        with pytest.raises(LocalProtocolError, match="not an alive or suspect member"):
            await a.ping(name)
    assert a.statistics().streams == 0


@pytest.mark.long
async def test_a_datagram_too_large_is_refused_at_the_call(world):
    a, _ = await world.cluster_of("ab")
    with pytest.raises(LocalProtocolError, match="use send_reliable"):
        a.send("b", bytes(1400))


# -- pings -----------------------------------------------------------------------------------------


@pytest.mark.long
async def test_a_ping_without_an_answer_fails_after_the_probe_timeout(world):
    a, _ = await world.cluster_of("ab")
    world.network.partition("10.0.0.1", "10.0.0.2")
    start = trio.current_time()
    with pytest.raises(PeerUnreachableError, match=r"b did not answer within 0\.5 s"):
        await a.ping("b")
    assert trio.current_time() - start == pytest.approx(0.5, abs=0.01)


@pytest.mark.long
async def test_concurrent_pings_each_measure_their_own_round_trip(world):
    a, _, _ = await world.cluster_of("abc")
    world.network.set_link("10.0.0.1", "10.0.0.2", latency=0.05)
    world.network.set_link("10.0.0.1", "10.0.0.3", latency=0.1)
    seconds = {}

    async def ping(name):
        seconds[name] = await a.ping(name)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(ping, "b")
        nursery.start_soon(ping, "c")
    assert seconds == {"b": pytest.approx(0.1), "c": pytest.approx(0.2)}


@pytest.mark.long
async def test_a_restart_within_one_second_loses_no_broadcast(world, monkeypatch):
    """A restarted member must not reuse sequence numbers, which peers drop as duplicates."""
    clock = SimpleNamespace(wall=itertools.count(1_800_000_000.25, 1e-3).__next__)
    monkeypatch.setattr("trio_gossip._runtime.driver.real_clock", clock)
    a = await world.start("a")
    with a.events() as events:
        for payload in (b"first life", b"second life"):
            b = await world.start("b", config=Config.lan(name="b", seed=1))
            assert b.local.incarnation == 1_800_000_000
            await b.join([seed_of("a")])
            b.broadcast(payload)
            assert (await next_of(events, MessageReceived)).payload == payload
            await world.kill("b")


@pytest.mark.long
async def test_the_first_broadcast_of_a_member_is_not_held_back(world):
    """Its sequence number is high, but ordered receivers must not wait for lower numbers."""
    a = await world.start("a", config=Config.lan(name="a", seed=1, broadcasts_in_order=True))
    b = await world.start("b", config=Config.lan(name="b", seed=1))
    await b.join([seed_of("a")])
    await trio.sleep(5.0)
    with a.events() as events:
        b.broadcast(b"first")
        with trio.fail_after(0.1):
            assert (await next_of(events, MessageReceived)).payload == b"first"


# -- reliable messages: complete, acknowledged, and subject to backpressure ----------------------


RELIABLE_MAX = 20 * 1024 * 1024


@pytest.mark.long
@pytest.mark.parametrize("size", [0, 1, 65536, 65537, RELIABLE_MAX])
async def test_a_reliable_message_of_any_size_arrives_whole(world, size):
    a, b = await world.cluster_of("ab")
    payload = bytes(range(256)) * (size // 256) + bytes(size % 256)
    with b.events() as events:
        await soon(a.send_reliable, "b", payload)
        # An acknowledged message has been delivered, so there is no need to wait.
        start = trio.current_time()
        event = await soon(events.__anext__)
        assert trio.current_time() == start
    assert isinstance(event, MessageReceived)
    assert event.payload == payload
    assert (event.sender, event.delivery) == ("a", Delivery.STREAM)
    await until(lambda: not a.statistics().streams + b.statistics().streams)


@pytest.mark.long
async def test_one_byte_over_the_cap_is_refused_at_the_call(world):
    a, _ = await world.cluster_of("ab")
    with pytest.raises(LocalProtocolError, match="20971521 bytes is over the limit of 20971520"):
        await a.send_reliable("b", bytes(RELIABLE_MAX + 1))
    assert a.statistics().streams == 0


@pytest.mark.long
async def test_a_receiver_rejects_a_message_over_its_own_size_limit(world):
    a = await world.start("a")
    b = await world.start("b", message_bytes_max=1000)
    await b.join([seed_of("a")])
    with b.events():
        await a.send_reliable("b", bytes(1000))
    with pytest.raises(RemoteProtocolError, match=r"b refused the message \(too large\).*1000"):
        await a.send_reliable("b", bytes(1001))
    # The payload exceeds every buffer, so the rejection arrives while the sender is writing.
    with pytest.raises(RemoteProtocolError, match="too large"):
        await a.send_reliable("b", bytes(5_000_000))
    await until(lambda: not a.statistics().streams + b.statistics().streams)


@pytest.mark.long
async def test_a_reliable_message_to_a_killed_process_fails_as_connection_refused(world):
    a, _ = await world.cluster_of("ab")
    await world.kill("b")
    with pytest.raises(PeerUnreachableError, match=r"b at 10\.0\.0\.2:7946: refused"):
        await a.send_reliable("b", b"x")


@pytest.mark.long
async def test_a_reliable_message_across_a_partition_times_out(world):
    a, _ = await world.cluster_of("ab")
    world.network.partition("10.0.0.1", "10.0.0.2")
    start = trio.current_time()
    with pytest.raises(PeerUnreachableError, match="timed out"):
        await a.send_reliable("b", b"x")
    assert trio.current_time() - start == pytest.approx(10.0, abs=0.01)
    world.network.heal()
    await until(lambda: a.statistics().streams == 0)


@pytest.mark.long
async def test_a_send_fails_with_a_reset_if_the_receiver_dies_mid_message(world):
    a, _ = await world.cluster_of("ab")
    world.network.set_faults(latency=0.1)
    async with trio.open_nursery() as nursery:

        @nursery.start_soon
        async def send():
            with pytest.raises(PeerUnreachableError, match="reset"):
                await a.send_reliable("b", bytes(RELIABLE_MAX))

        await trio.sleep(2)
        assert a.statistics().streams == 1
        await world.kill("b")
    await until(lambda: a.statistics().streams == 0)


@pytest.mark.long
async def test_another_member_at_the_recipients_address_rejects_the_message(world):
    a, _ = await world.cluster_of("ab")
    await world.kill("b")
    await world.start("x", host="10.0.0.2")
    with pytest.raises(RemoteProtocolError, match=r"wrong member\): this is x, not b"):
        await a.send_reliable("b", b"x")


@pytest.mark.long
async def test_a_receiver_that_does_not_read_makes_the_sender_wait_until_it_reads(world):
    a, b = await world.cluster_of("ab")
    with b.events(limit=1) as events:
        a.send("b", b"fills the place")
        await trio.sleep(0.1)
        async with trio.open_nursery() as nursery:
            sent = trio.Event()

            @nursery.start_soon
            async def send():
                await a.send_reliable("b", b"waits")
                sent.set()

            await trio.sleep(9)
            assert not sent.is_set()
            # Other traffic is not blocked meanwhile.
            assert await a.ping("b") > 0
            assert (await next_of(events, MessageReceived)).payload == b"fills the place"
            with trio.fail_after(1):
                await sent.wait()
        assert (await next_of(events, MessageReceived)).payload == b"waits"
    assert b.statistics().events_missed == 0


@pytest.mark.long
async def test_a_receiver_that_never_reads_fails_the_send_and_nothing_else(world):
    a, b, c = await world.cluster_of("abc")
    with b.events(limit=1) as events:
        a.send("b", b"fills the place")
        await trio.sleep(0.1)
        start = trio.current_time()
        with pytest.raises(PeerUnreachableError, match="timed out"):
            await a.send_reliable("b", b"waits")
        assert trio.current_time() - start == pytest.approx(10.0, abs=0.1)
        await trio.sleep(30)
        assert [cluster.statistics().streams for cluster in (a, b, c)] == [0, 0, 0]
        assert len(b.members()) == len(a.members()) == 3
        assert a.explain("b").count("suspected") == 0
        events.close()
        # The message of a cancelled call must not be delivered long afterwards.
        with b.events() as later:
            await a.send_reliable("b", b"goes through")
            assert (await next_of(later, MessageReceived)).payload == b"goes through"


@pytest.mark.long
async def test_many_reliable_messages_at_once_all_arrive(world):
    a, b, c = await world.cluster_of("abc")
    got = Counter()
    with c.events(limit=4) as events:  # so few slots that the senders have to queue
        async with trio.open_nursery() as nursery:
            for number in range(60):
                sender = (a, b)[number % 2]
                nursery.start_soon(sender.send_reliable, "c", b"%d" % number * 3000)
            while got.total() < 60:
                got[(await next_of(events, MessageReceived)).payload] += 1
    assert got == Counter(b"%d" % number * 3000 for number in range(60))


@pytest.mark.long
async def test_a_cancelled_send_closes_its_stream(world):
    a, b = await world.cluster_of("ab")
    world.network.set_faults(latency=0.5)
    with trio.move_on_after(5) as scope:
        await a.send_reliable("b", bytes(RELIABLE_MAX))
    assert scope.cancelled_caught
    await until(lambda: a.statistics().streams == 0)
    await until(lambda: b.statistics().streams == 0)


@pytest.mark.long
async def test_a_send_cancelled_before_connecting_leaves_no_connect_attempt(world):
    """A close that happens before the dial task first runs still cancels the dial."""
    a, _ = await world.cluster_of("ab")
    world.network.partition("10.0.0.1", "10.0.0.2")
    for _ in range(20):  # the two tasks run in random order
        with trio.CancelScope() as scope:
            scope.cancel()
            await a.send_reliable("b", b"never mind")
    await trio.testing.wait_all_tasks_blocked()
    assert a.statistics().streams == 0
