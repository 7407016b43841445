"""The pump between a channel and a stream that is slow, or that a poller can or cannot watch."""

import random
from types import SimpleNamespace

import pytest
import trio
from trio.testing import memory_stream_pair, wait_all_tasks_blocked

from tests.runtime.raw_streams import encoded
from tests.runtime.rpc.scripts import begin
from tests.services.rpc.ends import Handlers, Server
from trio_gossip._runtime import pump as pump_module
from trio_gossip._runtime.pump import Pump
from trio_gossip.codec.messages import Ask, Withdraw


async def test_frames_stay_whole_and_in_order_if_the_stream_takes_only_a_part(
    nursery, autojump_clock
):
    stream, far = memory_stream_pair()
    written = bytearray()

    def send_nowait(data):
        written.extend(data[:2])
        return data[2:]

    async def send_all(data):
        await trio.sleep(1)
        written.extend(data)

    stream.send_nowait = send_nowait
    stream.send_all = send_all
    channel = Server(Handlers())
    await begin(nursery, Pump(channel).run, stream, b"", 10)
    frames = [Withdraw(number) for number in (8, 16, 24)]
    channel.send(frames[0])
    await trio.sleep(2)
    assert written == encoded(frames[:1])
    channel.send(frames[1])
    channel.send(frames[2])  # before the writer has the rest of the previous frame
    await trio.sleep(3)
    assert written == encoded(frames)
    await far.aclose()


@pytest.mark.parametrize(("descriptor", "watched"), [(7, [7]), (-1, [])])
async def test_a_poller_watches_only_a_stream_that_has_a_descriptor(
    nursery, monkeypatch, descriptor, watched
):
    readers = {}
    poller = SimpleNamespace(add_reader=readers.__setitem__, remove_reader=readers.pop)
    monkeypatch.setattr(pump_module, "current_poller", lambda: poller)
    stream, far = memory_stream_pair()
    stream.descriptor = lambda: descriptor
    stream.receive_nowait = lambda _size: None
    channel = Server(Handlers())
    await begin(nursery, Pump(channel).run, stream, b"", 10)
    await far.send_all(encoded([Ask(8, "work", b"")]))
    await wait_all_tasks_blocked()
    assert list(channel.started) == [8]
    assert list(readers) == watched


@pytest.mark.history(20, quick=2)
async def test_flushes_at_any_moment_keep_the_bytes_in_order(nursery, autojump_clock, gossip_seed):
    rng = random.Random(gossip_seed)
    stream, _far = memory_stream_pair()
    written = bytearray()

    def send_nowait(data):
        assert data
        accepted = rng.choice([0, 2, len(data)])
        written.extend(data[:accepted])
        return data[accepted:] or None

    async def send_all(data):
        await trio.sleep(rng.random())
        written.extend(data)

    stream.send_nowait = send_nowait
    stream.send_all = send_all
    channel = Server(Handlers())
    pump = Pump(channel)
    await begin(nursery, pump.run, stream, b"", 10)
    frames = [Withdraw(number) for number in range(8, 400, 8)]
    for frame in frames:
        channel.send(frame)
        for _ in range(rng.randrange(3)):
            pump.flush()
        if rng.random() < 0.5:
            await trio.sleep(rng.random())
    await trio.sleep(5)
    assert written == encoded(frames)


async def test_a_flush_resumes_a_reader_that_waits_for_the_writer(nursery):
    stream, far = memory_stream_pair()
    stream.send_nowait = lambda _data: None
    channel = Server(Handlers())
    pump = Pump(channel, unsent_max=1)
    await begin(nursery, pump.run, stream, b"", 10)
    channel.wake = lambda: None  # the writer's turn has not come yet
    channel.send(Withdraw(800))
    channel.send(Withdraw(808))
    for number in (8, 16):
        await far.send_all(encoded([Ask(number, "work", b"")]))
        await wait_all_tasks_blocked()
    assert list(channel.started) == [8]
    pump.flush()
    await wait_all_tasks_blocked()
    assert list(channel.started) == [8, 16]
