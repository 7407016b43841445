"""Helpers for tests of the in-memory network: two hosts, streams between them, and receiving."""

import trio

from trio_gossip._model.addresses import Address
from trio_gossip_transports import MemoryNetwork
from trio_gossip_transports._memory.links import STREAM_BUFFER_BYTES

UNUSED_ADDRESS = Address("nobody", 7946)


def hosts(**options):
    """Return a network and its hosts ``a`` and ``b``."""
    network = MemoryNetwork(**options)
    return network, network.transport("a"), network.transport("b")


async def drain(transport, seconds=10.0):
    """Return everything that arrives within ``seconds``."""
    seen = []
    with trio.move_on_after(seconds):
        while True:
            seen += [packet.data for packet in await transport.receive_packets()]
    return seen


async def connect(left, right):
    """Return both ends of a new stream."""
    ours = await left.open_stream(right.local_address)
    return ours, (await right.accept_stream())[0]


async def connected(**options):
    """Return a network and both ends of a stream from ``a`` to ``b``."""
    network, left, right = hosts(**options)
    return network, *await connect(left, right)


async def fill(sender):
    """Write until the stream's buffer is full."""
    with trio.move_on_after(0.001):
        while True:
            await sender.send_all(bytes(STREAM_BUFFER_BYTES))


async def hangs(call, *arguments):
    """Return whether a call is still blocked after an hour."""
    with trio.move_on_after(3600) as scope:
        await call(*arguments)
    return scope.cancelled_caught
