"""A pump writes each byte of a batch once, at the boundaries of its writes and bursts."""

import pytest
import trio
from trio.testing import memory_stream_pair

from tests.sizes import around, patterned
from trio_gossip._runtime.bursts import BURST_BYTES
from trio_gossip._runtime.pump import WRITE_BYTES, Pump
from trio_gossip.services._topics.wire import TopicChannel

SIZES = [1, *around(WRITE_BYTES, 2 * WRITE_BYTES, BURST_BYTES, 2 * BURST_BYTES)]


class OneBatch(TopicChannel):
    """A channel whose next batch is set by the test."""

    def __init__(self, *, is_lone):
        super().__init__(1)
        self.batch = b""
        self.is_lone = is_lone

    @property
    def has_data(self):
        return bool(self.batch)

    def has_lone_batch(self):
        return self.is_lone

    def data_to_send(self):
        batch, self.batch = self.batch, b""
        return batch

    def on_record(self, *_):
        pytest.fail("the peer sends nothing")


@pytest.mark.parametrize("is_lone", [False, True])
@pytest.mark.parametrize("room", [0, 1, BURST_BYTES])
async def test_a_batch_is_written_whole_however_much_the_stream_takes(nursery, room, is_lone):
    stream, _far = memory_stream_pair()
    written = []

    def send_nowait(data):
        assert len(data) <= BURST_BYTES
        written.append(data[:room])
        return data[room:] or None

    async def send_all(data):
        assert len(data) <= WRITE_BYTES
        written.append(data)
        await trio.lowlevel.checkpoint()

    stream.send_nowait = send_nowait
    stream.send_all = send_all
    channel = OneBatch(is_lone=is_lone)
    nursery.start_soon(Pump(channel).run, stream, b"", 10)
    await trio.sleep(1)
    for size in SIZES:
        data = patterned(size)
        channel.batch = data
        channel.wake()
        await trio.sleep(1)
        assert b"".join(written) == data
        written.clear()
