"""Streams with peers that are slow, silent, too numerous, gone or misbehaving."""

import pytest
import trio
import trio.testing

from tests.runtime.raw_streams import CODEC, FAR, encoded, frames_in, read_all, record, table
from tests.runtime.world import address_of, names_of, seed_of, until
from trio_gossip import (
    Delivery,
    JoinError,
    MessageReceived,
    PeerUnreachableError,
    RemoteProtocolError,
)
from trio_gossip._model.failures import RefusalReason
from trio_gossip._runtime.inbound import INBOUND_PER_HOST_MAX
from trio_gossip.codec.messages import (
    MessageAck,
    MessageChunk,
    MessageOpen,
    Refusal,
    StreamAck,
    StreamPing,
    SyncEnd,
    SyncMembers,
    SyncOpen,
    UserMessage,
)
from trio_gossip_transports._memory.links import STREAM_BUFFER_BYTES

AT_A = address_of("a")


# -- incoming streams ------------------------------------------------------------------------------


async def test_a_silent_incoming_stream_is_closed_after_the_timeout(world):
    a = await world.start("a")
    stranger = await world.stranger()
    start = trio.current_time()
    async with await stranger.open_stream(AT_A) as stream:
        assert await read_all(stream) == b""
    assert trio.current_time() - start == pytest.approx(10.0, abs=0.01)
    assert a.statistics().streams == 0
    assert a.statistics().engine.counters["exchange_timed_out"] == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("chunks", "seconds"),
    [
        ([bytes((byte,)) for byte in encoded(table(record("x", meta=bytes(200))))], 10.0),
        ([encoded([MessageOpen("x", "a", 1000)]), *[encoded([MessageChunk(b"x")])] * 200], 120.0),
    ],
    ids=["single bytes hit the timeout", "slow chunks hit the lifetime limit"],
)
async def test_a_peer_that_trickles_data_cannot_hold_a_stream_open_forever(world, chunks, seconds):
    a = await world.start("a")
    stranger = await world.stranger()
    start = trio.current_time()
    async with await stranger.open_stream(AT_A) as stream, trio.open_nursery() as nursery:

        @nursery.start_soon
        async def drip():
            for chunk in chunks:
                await stream.send_all(chunk)
                await trio.sleep(1)

        await read_all(stream)
        nursery.cancel_scope.cancel()
    assert trio.current_time() - start == pytest.approx(seconds, abs=0.01)
    assert a.statistics().streams == 0


@pytest.mark.long
async def test_silent_streams_beyond_the_per_host_limit_are_evicted_and_counted(world):
    a = await world.start("a")
    stranger = await world.stranger()
    closed = []
    start = trio.current_time()

    async def hold():
        async with await stranger.open_stream(AT_A) as stream:
            await read_all(stream)
            closed.append(trio.current_time() - start)

    async with trio.open_nursery() as nursery:
        for _ in range(300):
            nursery.start_soon(hold)
        await trio.sleep(1)
        assert len(closed) == 300 - INBOUND_PER_HOST_MAX
        assert a.statistics().streams == INBOUND_PER_HOST_MAX
        assert a.statistics().streams_rejected == 300 - INBOUND_PER_HOST_MAX
        async with await stranger.open_stream(AT_A) as stream:
            await stream.send_all(encoded([StreamPing(7, "a", "x")]))
            assert frames_in(await read_all(stream)) == [StreamAck(7)]
        # Outgoing streams do not count towards the limit.
        b = await world.start("b")
        await a.join([seed_of("b")])
    assert len(closed) == 300
    assert max(closed) == pytest.approx(10.0, abs=0.01)
    assert a.statistics().streams == 0
    await b.join([seed_of("a")])
    assert a.statistics().streams_rejected == 301 - INBOUND_PER_HOST_MAX


GARBAGE = {
    "http": b"GET / HTTP/1.1\r\nHost: a\r\n\r\n",
    "length of zero": bytes(4),
    "length beyond the limit": b"\x00\x10\x00\x00",
    "no CBOR": b"\x00\x00\x00\x02\xff\xff",
    "unknown frame": b"\x00\x00\x00\x04\x82\x01\x18\xc8",
    "response without a request": CODEC.encode_frame(StreamAck(7)),
    "members before the opening frame": CODEC.encode_frame(SyncMembers([record("x")])),
    "more members than announced": encoded([*table(record("x"))[:2], SyncEnd(2)]),
    "two opening frames": encoded([SyncOpen("x", FAR, True)] * 2),
    "more bytes than announced": encoded([MessageOpen("x", "a", 1), MessageChunk(b"xx")]),
    "an empty chunk": encoded([MessageOpen("x", "a", 1), MessageChunk(b"")]),
    "sender not in its table": encoded([SyncOpen("x", FAR, True), SyncEnd(0)]),
}


@pytest.mark.parametrize("garbage", GARBAGE.values(), ids=GARBAGE.keys())
@pytest.mark.parametrize("rest", [0, 1_000_000])
async def test_garbage_on_a_stream_is_refused_as_malformed(world, garbage, rest):
    a = await world.start("a")
    stranger = await world.stranger()
    async with await stranger.open_stream(AT_A) as stream, trio.open_nursery() as nursery:

        @nursery.start_soon
        async def send():
            # The refusal must arrive even if the peer sends far more than any buffer holds.
            await stream.send_all(garbage + bytes(rest))
            await stream.send_eof()

        [refusal] = frames_in(await read_all(stream))
    assert isinstance(refusal, Refusal)
    assert refusal.reason == RefusalReason.MALFORMED
    await until(lambda: a.statistics().streams == 0)
    assert names_of(a) == ["a"]


REQUESTS = {
    "push/pull": table(record("x"), record("y", address_of("y"))),
    "message": [MessageOpen("x", "a", 3), MessageChunk(b"ab"), MessageChunk(b"c")],
    "ping": [StreamPing(7, "a", "x")],
}


@pytest.mark.long
@pytest.mark.parametrize("cut", ["closes", "resets"])
@pytest.mark.parametrize("name", REQUESTS)
async def test_a_peer_that_disconnects_at_any_byte_leaves_no_state_behind(world, name, cut):
    a = await world.start("a")
    data = encoded(REQUESTS[name])
    for size in range(len(data) + 1):
        stranger = world.network.transport("10.0.9.9", 1)
        stream = await stranger.open_stream(AT_A)
        await stream.send_all(data[:size])
        await trio.sleep(0.01)
        await (stream if cut == "closes" else stranger).aclose()
        await trio.sleep(0.01)
        await stranger.aclose()
        assert a.statistics().streams == 0
        assert a.statistics().engine.exchanges == 0
        # Incomplete data is not applied, and nothing was delivered.
        if size < len(data):
            assert names_of(a) == ["a"]
    b = await world.start("b")
    await b.join([seed_of("a")])


@pytest.mark.parametrize("half_close", [False, True])
async def test_a_complete_push_pull_request_gets_a_full_response(world, half_close):
    """A peer may half-close the stream after its last frame, as some programs do."""
    await world.start("a")
    stranger = await world.stranger()
    async with await stranger.open_stream(AT_A) as stream:
        await stream.send_all(encoded(table(record("x"))))
        if half_close:
            await stream.send_eof()
        response = frames_in(await read_all(stream))
    assert [type(frame) for frame in response] == [SyncOpen, SyncMembers, SyncEnd]


@pytest.mark.parametrize(
    "trailing", [b"", CODEC.encode_frame(StreamAck(7))], ids=["silence", "the wrong frame"]
)
async def test_a_stream_ping_addressed_to_another_member_is_refused(world, trailing):
    await world.start("a")
    stranger = await world.stranger()
    async with await stranger.open_stream(AT_A) as stream:
        await stream.send_all(encoded([StreamPing(7, "b", "x")]) + trailing)
        [refusal] = frames_in(await read_all(stream))
    assert isinstance(refusal, Refusal)
    assert refusal.reason == RefusalReason.WRONG_MEMBER
    assert refusal.text == "this is a, not b"


async def test_a_delivered_message_is_acknowledged_once(world):
    a = await world.start("a")
    stranger = await world.stranger()
    with a.events() as events:
        async with await stranger.open_stream(AT_A) as stream:
            await stream.send_all(encoded([MessageOpen("x", "a", 2), MessageChunk(b"hi")]))
            assert frames_in(await read_all(stream)) == [MessageAck()]
        event = await events.__anext__()
    assert isinstance(event, MessageReceived)
    assert (event.sender, event.payload) == ("x", b"hi")


QUIET = {"stream_pings": False, "rejoin_interval": 3600.0, "push_pull_interval": 3600.0}
"""Settings with which a member opens no streams of its own."""


async def test_a_message_refused_while_waiting_for_a_reader_is_discarded(world):
    """Refused messages must not stay in memory beyond the limit."""
    a = await world.start("a")
    stranger = await world.stranger()
    with a.events(limit=1) as events:
        stranger.send_packet(CODEC.pack([CODEC.encode(UserMessage("x", b"fills"))]), AT_A)
        await trio.testing.wait_all_tasks_blocked()
        start = trio.current_time()
        async with await stranger.open_stream(AT_A) as stream:
            one_too_many = [MessageOpen("x", "a", 1), MessageChunk(b"x"), MessageAck()]
            await stream.send_all(encoded(one_too_many))
            await stream.send_eof()
            [refusal] = frames_in(await read_all(stream))
        assert isinstance(refusal, Refusal)
        assert trio.current_time() == pytest.approx(start, abs=0.01), "must be refused at once"
        assert await events.__anext__() == MessageReceived("x", b"fills", Delivery.DATAGRAM)
        with trio.move_on_after(20):
            raise AssertionError(await events.__anext__())


@pytest.mark.long
async def test_a_peer_that_stops_reading_mid_response_is_disconnected(world):
    a = await world.start("a", **QUIET)
    await fill_table(world)
    stranger = await world.stranger()
    async with await stranger.open_stream(AT_A) as stream:
        await stream.send_all(encoded(table(record("x"))))
        await trio.sleep(30)
        assert a.statistics().streams == 0
        assert len(await read_all(stream)) == STREAM_BUFFER_BYTES


async def fill_table(world):
    """Make a's table much larger than a stream's buffer; return the size of its response."""
    stranger = world.network.transport("10.0.9.9", 2)
    crowd = [record(f"x{number:03}", meta=bytes(500)) for number in range(200)]
    sizes = []
    async with stranger:
        for records in (crowd, crowd[:1]):
            async with await stranger.open_stream(AT_A) as stream:
                await stream.send_all(encoded(table(*records)))
                sizes.append(len(await read_all(stream)))
    assert sizes[1] > 100_000
    return sizes[1]


@pytest.mark.long
async def test_a_peer_that_does_not_read_the_last_frame_is_disconnected(world):
    """256 peers that do not read the last frame must not block all incoming streams.

    The engine considers an exchange finished once its last frame is queued, so that write needs its
    own timeout.
    """
    a = await world.start("a", **QUIET)
    response_size = await fill_table(world)
    stranger = await world.stranger()
    async with await stranger.open_stream(AT_A) as stream:
        await stream.send_all(encoded(table(record("x000", meta=bytes(500)))))
        wanted = response_size - STREAM_BUFFER_BYTES - 3  # leaves exactly three bytes unwritten
        while wanted:
            wanted -= len(await stream.receive_some(wanted))
        await trio.sleep(30)
        assert a.statistics().streams == 0


# -- outgoing streams ------------------------------------------------------------------------------


async def error_of_join(world, nursery, response, *, close=True):
    """Join a fake seed that reads the request and sends ``response``; return the single error."""

    async def be_seed():
        transport = await world.stranger()
        while True:
            stream, _ = await transport.accept_stream()
            async with stream:
                await stream.send_all(response)
                if not close:
                    await read_all(stream)

    nursery.start_soon(be_seed)
    a = await world.start("a")
    with pytest.raises(JoinError) as caught:
        await a.join([str(FAR)])
    assert names_of(a) == ["a"]
    await until(lambda: a.statistics().streams == 0)
    nursery.cancel_scope.cancel()
    [error] = caught.value.exceptions
    return error


GOOD = encoded(table(record("x"), joining=False))


@pytest.mark.parametrize("size", range(0, len(GOOD), 3))
async def test_a_seed_that_closes_early_is_reported_as_unreachable(world, nursery, size):
    error = await error_of_join(world, nursery, GOOD[:size])
    assert isinstance(error, PeerUnreachableError)
    assert str(error).startswith(f"{FAR}: the peer closed the connection")


async def test_the_error_suggests_tls_when_a_seed_closes_without_responding(world, nursery):
    assert "whether it requires TLS" in str(await error_of_join(world, nursery, b""))


@pytest.mark.parametrize("size", [0, 10, len(GOOD) - 1])
async def test_a_seed_that_falls_silent_times_out(world, nursery, size):
    start = trio.current_time()
    error = await error_of_join(world, nursery, GOOD[:size], close=False)
    assert str(error) == f"{FAR}: timed out"
    assert trio.current_time() - start == pytest.approx(10.0, abs=0.1)


@pytest.mark.long
@pytest.mark.parametrize(
    ("reason", "reason_text"), [(1, "busy"), (3, "not admitted"), (255, "unknown"), (77, "unknown")]
)
async def test_the_join_error_includes_the_refusal_reason_of_the_seed(
    world, nursery, reason, reason_text
):
    refusal = encoded([Refusal(reason, "come back later")])
    error = await error_of_join(world, nursery, refusal)
    assert isinstance(error, RemoteProtocolError)
    assert str(error) == f"{FAR} refused us ({reason_text}): come back later"


@pytest.mark.parametrize(
    "garbage", [b"HTTP/1.1 400 Bad Request\r\n\r\n", encoded([StreamAck(1)]), b"\0\0\0\2\xff\xff"]
)
async def test_a_seed_that_sends_garbage_is_reported_as_not_a_cluster_member(
    world, nursery, garbage
):
    error = await error_of_join(world, nursery, garbage)
    assert str(error).startswith(f"{FAR}: the peer is not responding as a cluster member")
