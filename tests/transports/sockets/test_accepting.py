"""Tests of connections that wait in the kernel's accept queue."""

import socket

import pytest
import trio

from trio_gossip_transports import open_socket_transport
from trio_gossip_transports._sockets.accept import ACCEPT_BATCH


@pytest.mark.sockets
async def test_connections_are_accepted_in_batches_with_a_yield_between_them():
    accepted, seen = [], []

    async def sample():
        while True:
            seen.append(len(accepted))
            await trio.lowlevel.checkpoint()

    async with await open_socket_transport("127.0.0.1", 0) as transport:
        address = ("127.0.0.1", transport.local_address.port)
        waiting = [socket.create_connection(address) for _ in range(3 * ACCEPT_BATCH)]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(sample)
            for _ in waiting:
                accepted.append((await transport.accept_stream())[0])
            nursery.cancel_scope.cancel()
        for stream, connection in zip(accepted, waiting, strict=True):
            await stream.aclose()
            connection.close()
    between = set(seen) - {0, len(waiting)}
    assert between
    assert between <= {ACCEPT_BATCH, 2 * ACCEPT_BATCH}
