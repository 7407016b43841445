"""Tests of in-memory streams: opening, data transfer, closing and cut links."""

import errno
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from tests.transports.memory.helpers import UNUSED_ADDRESS, connect, connected, fill, hangs, hosts
from trio_gossip._model.failures import DialFailure
from trio_gossip.transport import classify_dial_error, watch_stream
from trio_gossip_transports._memory.links import STREAM_BUFFER_BYTES, Faults, Path

pytestmark = pytest.mark.usefixtures("autojump_clock")


@asynccontextmanager
async def task(call, *arguments):
    """Run a call alongside the block. It must finish soon after, and its exception propagates."""
    try:
        with trio.fail_after(200):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(call, *arguments)
                await trio.testing.wait_all_tasks_blocked()
                yield
    except ExceptionGroup as group:
        raise group.exceptions[0] from None


# -- dialling ---------------------------------------------------------------------------


async def test_a_connect_to_an_unbound_address_is_refused_after_the_round_trip():
    network, dialler, _ = hosts(latency=0.1)
    started = trio.current_time()
    with pytest.raises(ConnectionRefusedError) as caught:
        await dialler.open_stream(UNUSED_ADDRESS)
    assert caught.value.errno == errno.ECONNREFUSED
    assert trio.current_time() - started == pytest.approx(0.2)
    assert network.statistics().dials_refused == 1


async def test_each_accepted_stream_has_an_ephemeral_source_port():
    """As on real sockets, the source of an accepted stream is not the member's address."""
    _, left, right = hosts()
    for _ in range(3):
        await left.open_stream(right.local_address)
    sources = {(await right.accept_stream())[1] for _ in range(3)}
    assert {source.host for source in sources} == {"a"}
    assert len({source.port for source in sources} | {7946}) == 4


@pytest.mark.long
async def test_the_backlog_is_bounded_and_a_connect_waits_for_a_slot():
    _, left, right = hosts()
    for _ in range(256):
        await left.open_stream(right.local_address)
    assert await hangs(left.open_stream, right.local_address)
    async with task(left.open_stream, right.local_address):
        await trio.sleep(1)  # the round trip is over, so the dial only waits for backlog space
        await right.accept_stream()
    assert left.statistics().streams_opened == 257
    with pytest.raises(ConnectionRefusedError):  # noqa: PT012  # raised by the other task
        async with task(left.open_stream, right.local_address):
            await trio.sleep(1)
            await right.aclose()


@pytest.mark.parametrize("after", [0.0, 0.05, 0.15, 5.0])
async def test_closing_a_transport_wakes_its_pending_connect(after):
    network, left, right = hosts(latency=0.1)
    if after > 1:
        network.partition("a", "b")
    with pytest.raises(trio.ClosedResourceError):  # noqa: PT012  # raised by the other task
        async with task(left.open_stream, right.local_address):
            await trio.sleep(after)
            await left.aclose()


@pytest.mark.parametrize("direction", [("a", "b"), ("b", "a")])
@pytest.mark.parametrize("is_listening", [True, False])
async def test_a_connect_across_a_cut_hangs_and_resumes_after_healing(direction, is_listening):
    network, left, right = hosts(latency=0.1)
    if not is_listening:
        await right.aclose()
    network.cut(*direction)
    assert await hangs(left.open_stream, right.local_address)
    ended = []

    async def dial():
        if is_listening:
            await left.open_stream(right.local_address)
        else:
            with pytest.raises(ConnectionRefusedError):
                await left.open_stream(right.local_address)
        ended.append(trio.current_time())

    async with task(dial):
        await trio.sleep(100)
        network.heal()
        healed = trio.current_time()
    assert ended == [pytest.approx(healed + 0.2, abs=1e-6)]


async def test_a_cut_during_a_connect_makes_it_hang():
    network, left, right = hosts(latency=0.1)
    async with trio.open_nursery() as nursery:

        @nursery.start_soon
        async def _():
            assert await hangs(left.open_stream, right.local_address)

        await trio.sleep(0.05)
        network.cut("a", "b")


# -- open streams -----------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("latency", [0.0, 0.0005, (0.0, 0.02)])
async def test_the_streams_are_half_closeable(latency):
    _, left, right = hosts(latency=latency)

    async def make():
        return await connect(left, right)

    async def make_clogged():
        ours, theirs = await connect(left, right)
        await fill(ours)
        await fill(theirs)
        return ours, theirs

    await trio.testing.check_half_closeable_stream(make, make_clogged)
    assert not left._endpoint.streams
    assert not right._endpoint.streams


async def test_waiting_for_an_overdue_arrival_returns_unless_the_link_is_cut():
    """On a real clock, data can become due between the check and the start of the wait."""
    path = Path(Faults(), 0, "a", "b")
    with trio.fail_after(1):
        await path.wait_arrival(trio.current_time() - 0.001)
    path.cut_since = trio.current_time() - 0.002
    assert await hangs(path.wait_arrival, trio.current_time() - 0.001)


async def test_a_host_can_connect_to_itself_unless_that_link_is_cut():
    network, transport, _ = hosts()
    network.partition("a", "b")
    ours, theirs = await connect(transport, transport)
    await ours.send_all(b"me")
    assert await theirs.receive_some() == b"me"
    network.cut("a", "a")
    assert await hangs(transport.open_stream, transport.local_address)


async def test_a_slow_reader_applies_backpressure_to_the_writer():
    _, ours, theirs = await connected()
    await ours.send_all(bytes(STREAM_BUFFER_BYTES))
    assert await hangs(ours.send_all, b"x")
    assert await hangs(ours.wait_send_all_might_not_block)
    assert len(await theirs.receive_some(100)) == 100
    await ours.wait_send_all_might_not_block()
    await ours.send_all(bytes(100))


async def test_stream_data_is_delayed_by_the_latency_and_stays_in_order():
    _, ours, theirs = await connected(latency=(0.1, 0.9))
    started = trio.current_time()
    for number in range(50):
        await ours.send_all(bytes([number]))
    received = await theirs.receive_some()
    assert trio.current_time() - started >= 0.1
    while len(received) < 50:
        received += await theirs.receive_some()
    assert received == bytes(range(50))


async def test_receive_some_respects_max_bytes():
    _, ours, theirs = await connected()
    await ours.send_all(b"abc")
    await ours.send_all(b"defgh")
    await trio.sleep(1)
    assert [await theirs.receive_some(n) for n in (2, 4, 100)] == [b"ab", b"cdef", b"gh"]


async def test_closing_a_transport_breaks_its_streams():
    _, left, right = hosts(latency=0.1)
    ours, theirs = await connect(left, right)
    unaccepted = await left.open_stream(right.local_address)
    await right.aclose()
    for stream, kind in (
        (ours, trio.BrokenResourceError),
        (unaccepted, trio.BrokenResourceError),
        (theirs, trio.ClosedResourceError),
    ):
        with pytest.raises(kind):
            await stream.receive_some()
        with pytest.raises(kind):
            await stream.send_all(b"x")


async def test_closing_a_transport_wakes_both_ends_of_a_stalled_stream():
    _, left, right = hosts()
    ours, theirs = await connect(left, right)
    await fill(ours)
    await fill(theirs)
    full = bytes(STREAM_BUFFER_BYTES)

    async def expect(kind, call, *arguments):
        with pytest.raises(kind):  # noqa: PT012  # calls succeed until the reset arrives
            while True:
                await call(*arguments)

    with trio.fail_after(10):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(expect, trio.BrokenResourceError, ours.send_all, full)
            nursery.start_soon(expect, trio.BrokenResourceError, ours.receive_some)
            nursery.start_soon(expect, trio.ClosedResourceError, theirs.send_all, full)
            await trio.testing.wait_all_tasks_blocked()
            await right.aclose()


async def test_closing_a_transport_breaks_a_stream_even_after_its_eof():
    _, left, right = hosts()
    ours, theirs = await connect(left, right)
    await theirs.send_eof()
    assert await ours.receive_some() == b""
    await right.aclose()
    await trio.sleep(1)
    with pytest.raises(trio.BrokenResourceError):
        await ours.receive_some()


# -- across a cut -----------------------------------------------------------------------


@pytest.mark.parametrize("is_mended", [False, True], ids=["healed", "mended"])
async def test_a_stream_stalls_silently_across_a_cut_and_then_resumes(is_mended):
    network, ours, theirs = await connected(latency=0.1)
    await ours.send_all(b"before ")
    await trio.sleep(1)
    await ours.send_all(b"under way ")
    network.partition("a", "b")
    await ours.send_all(b"during ")
    assert await theirs.receive_some() == b"before "
    assert await hangs(theirs.receive_some)
    received = []

    async def receive():
        received.append(await theirs.receive_some())

    async with task(receive):
        if is_mended:
            network.mend("a", "b")
        else:
            network.heal()
    await ours.send_all(b"after")
    await trio.sleep(1)
    assert b"".join(received) + await theirs.receive_some() == b"under way during after"


async def test_a_writer_across_a_cut_stalls_when_the_buffer_is_full():
    network, ours, theirs = await connected()
    network.cut("a", "b")
    await theirs.send_all(b"the other direction")
    assert await ours.receive_some() == b"the other direction"
    received = bytearray()

    async def receive():
        while len(received) < 200_000:
            received.extend(await theirs.receive_some())

    async with task(ours.send_all, bytes(200_000)), task(receive):
        await trio.sleep(50)
        assert not received
        network.heal()
    assert len(received) == 200_000


@pytest.mark.parametrize("is_reset", [False, True])
async def test_the_end_of_a_stream_does_not_cross_a_cut(is_reset):
    network, left, right = hosts()
    ours, theirs = await connect(left, right)
    network.partition("a", "b")
    await (right if is_reset else theirs).aclose()
    assert await hangs(ours.receive_some)
    await ours.send_all(b"still no word")
    network.heal()
    with trio.fail_after(1):
        if is_reset:
            with pytest.raises(trio.BrokenResourceError):
                await ours.receive_some()
        else:
            assert await ours.receive_some() == b""
        with pytest.raises(trio.BrokenResourceError):
            await ours.send_all(b"x")


@pytest.mark.parametrize("way", [("a", "b"), ("b", "a")], ids=["outbound", "inbound"])
async def test_a_watched_idle_stream_times_out_when_the_peer_is_cut_off(way):
    network, ours, theirs = await connected()
    assert watch_stream(ours, 1.0)
    for _ in range(3):
        network.partition("a", "b")
        with trio.move_on_after(1.9):  # a shorter cut does not break the stream
            await ours.receive_some(1)
        network.heal()
    await theirs.send_all(b"here")
    assert await ours.receive_some(4) == b"here"
    await trio.sleep(100)
    network.cut(*way)
    began = trio.current_time()
    with pytest.raises(trio.BrokenResourceError) as caught:
        await ours.receive_some(1)
    assert classify_dial_error(caught.value) is DialFailure.TIMED_OUT
    assert 2.0 <= trio.current_time() - began <= 3.0


async def test_a_write_without_blocking_returns_what_the_buffer_cannot_take():
    _, ours, theirs = await connected()
    assert ours.send_nowait(bytes(STREAM_BUFFER_BYTES - 2)) is None
    assert ours.send_nowait(b"abc") == b"c"
    await trio.sleep(1)
    assert (await theirs.receive_some(STREAM_BUFFER_BYTES)).endswith(b"\0ab")


@pytest.mark.parametrize("ending", ["eof", "closed", "closed by the peer"])
async def test_a_write_without_blocking_leaves_an_ended_stream_to_send_all(ending):
    _, ours, theirs = await connected()
    await {"eof": ours.send_eof, "closed": ours.aclose, "closed by the peer": theirs.aclose}[
        ending
    ]()
    await trio.sleep(1)
    assert ours.send_nowait(b"late") == b"late"
