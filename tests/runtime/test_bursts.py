"""A pump over an encrypted socket, which writes and reads several records at a time."""

import os
import random
import socket
import sys
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.clocks import late_clock
from tests.transports.eager_stream import EagerStream
from tests.transports.encrypted_helpers import K1, rotated
from trio_gossip._runtime.bursts import BURST_BYTES, as_burst_stream
from trio_gossip._runtime.pump import WRITE_BYTES, Pump
from trio_gossip.services._topics.wire import HEADER, MESSAGE, TopicChannel
from trio_gossip_transports import Keyring
from trio_gossip_transports._encrypted.sealing.streams import StreamSealer
from trio_gossip_transports._encrypted.stream import EncryptedStream

pytestmark = [
    pytest.mark.sockets,
    pytest.mark.skipif(sys.platform == "win32", reason="Windows has no writev"),
]

PATIENCE = 10
DATA = random.Random(0).randbytes(1_000_000)


class Records(TopicChannel):
    def __init__(self):
        super().__init__(1)
        self.arrived, self.bodies = trio.open_memory_channel(100)

    def on_record(self, _kind, _number, _stamp, body):
        self.arrived.send_nowait(body)

    def send(self, body):
        self.queue(MESSAGE, 0, body=body)
        self.wake()


def encrypted(inner, ring, *, accepted):
    return EncryptedStream(inner, StreamSealer(ring, accepted=accepted), on_error=pytest.fail)


@asynccontextmanager
async def connected(ring=None, buffer_bytes=4096):
    """Yield both ends of an encrypted connection, whose sockets take little at a time."""
    pair = socket.socketpair()
    ends = []
    for accepted, end in zip((False, True), pair, strict=True):
        end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, buffer_bytes)
        inner = trio.SocketStream(trio.socket.from_stdlib_socket(end))
        ends.append(encrypted(inner, ring or Keyring([K1]), accepted=accepted))
        ring = None
    try:
        async with trio.open_nursery() as nursery:
            for end in ends:
                nursery.start_soon(end.do_handshake)
        async with trio.open_nursery() as nursery:
            yield *ends, nursery
            nursery.cancel_scope.cancel()
    finally:
        for end in ends:
            await end.abort()


async def pumping(nursery, stream, reasons):
    channel = Records()

    async def run():
        reasons.append((await Pump(channel).run(stream, b"", PATIENCE)).text)

    nursery.start_soon(run)
    await wait_all_tasks_blocked()
    return channel


@pytest.mark.long
@pytest.mark.parametrize("buffer_bytes", [4096, 100_000, 1_000_000])
async def test_long_and_short_records_arrive_whole_and_in_order(buffer_bytes):
    sizes = [100_000, 1, 1_000_000, 65_536 - HEADER.size, 65_537, BURST_BYTES, 0, 300_000, 20]
    async with connected(buffer_bytes=buffer_bytes) as (ours, theirs, nursery):
        sender = await pumping(nursery, ours, [])
        receiver = await pumping(nursery, theirs, [])
        for size in sizes:
            sender.send(DATA[:size])
        with trio.fail_after(60):
            bodies = [await receiver.bodies.receive() for _ in sizes]
    assert bodies == [DATA[:size] for size in sizes]
    assert {type(body) for body in bodies} == {bytes}


@pytest.mark.parametrize(("seconds", "ends"), [(0.9 * PATIENCE, False), (1.1 * PATIENCE, True)])
def test_a_burst_gives_a_slow_reader_its_time_for_each_part(seconds, ends):
    clock = late_clock()
    reasons = []

    async def main():
        async with connected() as (ours, theirs, nursery):
            (await pumping(nursery, ours, reasons)).send(DATA)
            for _ in range(6):
                await wait_all_tasks_blocked()
                clock.jump(seconds)
                await wait_all_tasks_blocked()
                if reasons:
                    return
                unread = WRITE_BYTES
                while unread > 0:
                    unread -= len(await theirs.receive_some(unread))

    trio.run(main, clock=clock)
    assert reasons == (["the peer stopped reading"] if ends else [])


async def test_the_rest_of_a_long_frame_is_read_without_joining_its_records():
    sizes = []

    class Measuring(Records):
        """A channel that is within a long frame, and drops its bytes."""

        def receive_data(self, data):
            sizes.append(len(data))
            self.missing = BURST_BYTES

    async with connected(buffer_bytes=1_000_000) as (ours, theirs, nursery):
        assert ours.send_burst_nowait(DATA[: 3 * WRITE_BYTES]) is None
        nursery.start_soon(Pump(Measuring()).run, theirs, b"", PATIENCE)
        await wait_all_tasks_blocked()
    assert sum(sizes) == 3 * WRITE_BYTES
    assert max(sizes) == WRITE_BYTES


async def test_what_a_burst_has_left_is_not_sent_once_the_key_is_revoked():
    ring = Keyring([K1])
    async with connected(ring) as (ours, *_):
        assert ours.send_burst_nowait(DATA[:BURST_BYTES]) == b""
        rotated(ring, leaked=True)
        with trio.fail_after(60), pytest.raises(trio.BrokenResourceError, match="removed"):
            await ours.send_unsent(WRITE_BYTES)


async def test_a_stream_that_is_closed_within_a_burst_is_cut_off_and_does_not_look_forged():
    async with connected() as (ours, theirs, nursery):
        assert ours.send_burst_nowait(DATA[:BURST_BYTES]) == b""
        async with trio.open_nursery() as sending:
            sending.start_soon(ours.send_unsent, WRITE_BYTES)
            await wait_all_tasks_blocked()
            sending.cancel_scope.cancel()
        nursery.start_soon(ours.aclose)
        with pytest.raises(trio.BrokenResourceError, match="cut off"):
            await theirs.receive_some()


@pytest.mark.long
async def test_a_lone_batch_of_many_bursts_is_not_encrypted_at_once():
    async with connected() as (ours, _, nursery):
        channel = await pumping(nursery, ours, [])
        channel.has_lone_batch = lambda: True
        channel.send(DATA)
        assert ours.unsent_bytes <= BURST_BYTES


async def test_a_record_that_is_queued_while_a_batch_is_taken_follows_that_batch(nursery):
    stream = EagerStream()
    channel = await pumping(nursery, stream, [])

    def take_and_queue():
        del channel.data_to_send
        batch = channel.data_to_send()
        channel.send(b"second")
        return batch

    channel.data_to_send = take_and_queue
    channel.send(b"first")
    await wait_all_tasks_blocked()
    assert stream.sent.index(b"first") < stream.sent.index(b"second")


async def test_other_tasks_run_between_the_bursts_of_a_stream_that_takes_everything(nursery):
    stream = EagerStream()
    sizes = {0}

    # Each pass of trio's loop runs every runnable task, in a random order. A task that watched the
    # stream could run before the pump in one pass and after it in the next, and so miss a size.
    class EachPass(trio.abc.Instrument):
        def before_io_wait(self, _timeout):
            sizes.add(len(stream.sent))

    trio.lowlevel.add_instrument(EachPass())
    (await pumping(nursery, stream, [])).send(DATA)
    await wait_all_tasks_blocked()
    total = HEADER.size + len(DATA)
    assert sorted(sizes) == [0, BURST_BYTES, 2 * BURST_BYTES, 3 * BURST_BYTES, total]


@pytest.mark.parametrize("is_encrypted", [False, True])
async def test_nothing_overtakes_the_surplus_that_a_programs_own_stream_holds(
    nursery, is_encrypted
):
    inner = EagerStream()
    inner.descriptor = lambda: 7
    inner.ready = b"bytes that follow those of `incoming`"
    stream = inner
    data = HEADER.pack(MESSAGE, 0, 0, len(DATA)) + DATA
    if is_encrypted:
        peer = StreamSealer(Keyring([K1]), accepted=False)
        inner.incoming.put_data(peer.outgoing)
        stream = encrypted(inner, Keyring([K1]), accepted=True)
        await stream.do_handshake()
        peer.feed_untrusted(inner.take_sent())
        data = peer.seal(data)
    inner.incoming.put_data(data)
    assert (await pumping(nursery, stream, [])).bodies.receive_nowait() == DATA


async def test_a_burst_is_not_encrypted_with_a_revoked_key_or_by_a_forked_child(monkeypatch):
    ring = Keyring([K1])
    burst = DATA[:BURST_BYTES]
    child = os.getpid() + 1
    async with connected(ring) as (ours, *_):
        with monkeypatch.context() as patch:
            patch.setattr(os, "getpid", lambda: child)
            assert ours.send_burst_nowait(burst) is burst
        rotated(ring, leaked=True)
        assert ours.send_burst_nowait(burst) is burst


async def test_a_programs_own_stream_gets_bytes_of_one_record_at_a_time(nursery):
    writes = []

    class Keeping(EagerStream):
        async def send_all(self, data):
            writes.append(data)
            await super().send_all(data)

        def send_nowait(self, data):
            writes.append(data)
            return super().send_nowait(data)

    inner = Keeping()
    peer = StreamSealer(Keyring([K1]), accepted=False)
    inner.incoming.put_data(peer.outgoing)
    stream = encrypted(inner, Keyring([K1]), accepted=True)
    await stream.do_handshake()
    (await pumping(nursery, stream, [])).send(DATA)
    await wait_all_tasks_blocked()
    assert {type(data) for data in writes} == {bytes}
    assert max(map(len, writes)) < 2 * WRITE_BYTES
    assert peer.feed_untrusted(b"".join(writes))[HEADER.size :] == DATA


async def test_a_wrapper_that_passes_attributes_on_is_not_bypassed():
    class Wrapper:
        def __getattr__(self, name):
            return getattr(stream, name)

    async with connected() as (stream, *_):
        assert as_burst_stream(stream) is stream
        assert as_burst_stream(Wrapper()) is None
