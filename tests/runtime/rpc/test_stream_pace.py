"""When a streaming handler's items are written: a slow one's at once, a fast one's in batches."""

import pytest
import trio

from trio_gossip._runtime.rpc.streaming import _WRITE_PASSES_MAX
from trio_gossip.testing.kit import wire

ITEM = b"<an item>"


class Writes(trio.abc.Instrument):
    """A count of the items that streams have written, and of the passes of trio's loop.

    Attributes:
        checkpoints: The checkpoints in each ``send_all``. With none, streams offer ``send_nowait``.
        unblocked: Set unless ``send_all`` is to block.
    """

    def __init__(self):
        self.items = 0
        self.passes = 0
        self.checkpoints = 0
        self.unblocked = trio.Event()
        self.unblocked.set()

    def before_io_wait(self, timeout):
        self.passes += 1


@pytest.fixture
async def writes(monkeypatch):
    def send_nowait(stream, data):
        if writes.checkpoints:
            return data
        rest = real_send_nowait(stream, data)
        writes.items += data.count(ITEM) - (rest or b"").count(ITEM)
        return rest

    async def send_all(stream, data):
        if ITEM in data and not writes.unblocked.is_set():
            await writes.unblocked.wait()
        for _ in range(writes.checkpoints):
            await trio.lowlevel.checkpoint()
        await real_send_all(stream, data)
        writes.items += data.count(ITEM)

    writes = Writes()
    real_send_nowait = wire.GatedStream.send_nowait
    real_send_all = wire.GatedStream.send_all
    monkeypatch.setattr(wire.GatedStream, "send_nowait", send_nowait)
    monkeypatch.setattr(wire.GatedStream, "send_all", send_all)
    trio.lowlevel.add_instrument(writes)
    return writes


def compute(seconds):
    """Let time pass without a checkpoint."""
    trio.lowlevel.current_clock().jump(seconds)


async def count_items(network, handler):
    async with network.clusters("reader", "producer") as (reader, producer):
        producer.answers("items")(handler)
        async with reader.stream("producer", "items", b"") as items:
            return len([item async for item in items])


@pytest.mark.long
@pytest.mark.parametrize("checkpoints", [0, 1, 5])
async def test_each_item_is_written_before_the_handler_computes_the_next(
    gossip_network, writes, checkpoints
):
    async def handler(_):
        for _ in range(20):
            yield ITEM
            written.append(writes.items)
            compute(0.01)

    written = []
    writes.checkpoints = checkpoints
    assert await count_items(gossip_network, handler) == 20
    assert written == list(range(1, 21))


@pytest.mark.long
async def test_another_open_call_does_not_delay_a_slow_handler(gossip_network, writes):
    passes = []
    async with gossip_network.clusters("reader", "producer") as (reader, producer):

        @producer.answers("idle")
        async def idle(_):
            yield b""
            await trio.sleep_forever()

        @producer.answers("items")
        async def handler(_):
            for _ in range(20):
                yield ITEM
                passes.append(writes.passes)
                compute(0.01)

        async def count_passes():
            passes.clear()
            async with reader.stream("producer", "items", b"") as items:
                assert len([item async for item in items]) == 20
            return passes[-1] - passes[0]

        alone = await count_passes()
        async with reader.stream("producer", "idle", b"") as other:
            await anext(other)
            assert await count_passes() == alone


@pytest.mark.long
@pytest.mark.parametrize(
    ("checkpoints", "seconds", "items_per_pass"), [(0, 0.01, 1), (0, 0.00011, 10), (5, 0.00011, 10)]
)
async def test_a_handler_pauses_for_one_pass_after_each_burst(
    gossip_network, writes, checkpoints, seconds, items_per_pass
):
    async def handler(_):
        yield ITEM
        before = writes.passes
        for _ in range(200):
            compute(seconds)
            yield ITEM
        passes.append(writes.passes - before)

    passes = []
    writes.checkpoints = checkpoints
    assert await count_items(gossip_network, handler) == 201
    assert passes == [200 // items_per_pass]


async def test_a_blocked_connection_does_not_stop_a_handler_whose_window_has_room(
    gossip_network, writes
):
    async def handler(_):
        writes.unblocked = trio.Event()
        before = writes.passes
        for _ in range(3):
            yield ITEM
            compute(0.01)
        observed.append((writes.items, writes.passes - before))
        writes.unblocked.set()

    observed = []
    writes.checkpoints = 1
    assert await count_items(gossip_network, handler) == 3
    assert observed == [(0, 3 * (1 + _WRITE_PASSES_MAX))]
