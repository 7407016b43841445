"""A misbehaving client cannot crash, delay or silence an agent through any of its sockets."""

import json
import random
import signal
import socket
import struct
from contextlib import AsyncExitStack, suppress
from functools import partial

import pytest
import trio

from tests.cli.control.control_helpers import send_request
from tests.cli.processes import PATIENCE, agent
from tests.runtime.raw_streams import encoded, read_all
from trio_gossip._control.wire import pack
from trio_gossip._model.addresses import parse_address
from trio_gossip.codec.messages import StreamPing

pytestmark = pytest.mark.sockets

ROUNDS = 4
LOG_LINES_MAX = 10
DATAGRAM_BYTES = 9_000
"""Size of the largest test datagram. Some systems reject larger datagrams."""

GET = b"GET /%s HTTP/1.1\r\nHost: localhost\r\n%s\r\n"
UPGRADE = b"Connection: Upgrade\r\nUpgrade: %s\r\n"
WEBSOCKET = b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"

PAYLOADS = [
    b"",
    b"\n",
    GET % (b"livez", b"Connection: close\r\n") + b"\n",  # as "echo | nc" sends it
    GET % (b"livez", UPGRADE % b"websocket" + WEBSOCKET) + b"x",
    GET % (b"livez", UPGRADE % b"h2c" + b"HTTP2-Settings: AAMAAABk\r\n")
    + b"PRI * HTTP/2.0\r\n\r\n",
    GET % (b"stream", b""),
    GET % (b"live.js", b"") * 100,
    GET % (b"a" * 200_000, b""),
    GET % (b"livez", b"Transfer-Encoding: chunked\r\n") + b"no number\r\n",
    GET % (b"livez", b"Content-Length: 1000000\r\n") + b"some of it",
    b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(500),  # TLS
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    b"SSH-2.0-client\r\n",
    b"\xff" * 100_000,
    pack("members") * 100,
    pack("members", b"too much"),
    pack("keys", ["list"], {}),
    encoded([StreamPing(1, "nobody", "stranger")]) * 100,
]
"""Payloads that the clients send to every socket, whatever its protocol."""


async def hang_up(stream):
    await stream.aclose()


async def reset(stream):
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    await stream.aclose()


async def finish(stream):
    await stream.send_eof()
    await read_all(stream)


async def stay_idle(_):
    """Leave the connection open without reading or sending anything more."""
    await trio.lowlevel.checkpoint()


ENDINGS = [hang_up, reset, finish, stay_idle]


async def run_client(opener, payload, ending, held):
    """Connect as one client, send ``payload``, and finish with ``ending``."""
    stream = await opener()
    held.push_async_callback(trio.aclose_forcefully, stream)
    with suppress(trio.BrokenResourceError):  # the agent has already closed the connection
        await stream.send_all(payload)
        await ending(stream)


async def run_clients(openers, gossip, rng, held):
    """Run all clients concurrently against every socket, with whole and truncated payloads."""
    payloads = [*PAYLOADS, *(payload[: rng.randrange(len(payload) + 1)] for payload in PAYLOADS)]
    with trio.fail_after(PATIENCE), socket.socket(type=socket.SOCK_DGRAM) as sender:
        async with trio.open_nursery() as nursery:
            for payload in rng.sample(payloads, len(payloads)):
                for opener in openers:
                    nursery.start_soon(run_client, opener, payload, rng.choice(ENDINGS), held)
                sender.sendto(payload[:DATAGRAM_BYTES], gossip)


@pytest.mark.long
async def test_misbehaving_clients_do_not_disrupt_an_agent(socket_folder):
    path = socket_folder / "a.sock"
    async with (
        AsyncExitStack() as held,
        agent("a", "--control", str(path), "--http", "127.0.0.1:0") as (a, address),
        agent("b", "--no-control", "--join", address) as (b, _),
    ):
        await a.member_event("member_joined", "b")
        web = parse_address(json.loads(a.lines[0])["http"].split("/")[2])
        gossip = parse_address(address)
        openers = [
            partial(trio.open_tcp_stream, *web),
            partial(trio.open_tcp_stream, *gossip),
            partial(trio.open_unix_socket, path),
        ]
        for number in range(ROUNDS):
            await run_clients(openers, gossip, random.Random(number), held)
            async with await openers[0]() as stream:
                await stream.send_all(GET % (b"livez", b""))
                assert (await read_all(stream)).endswith(b"alive\n")
            assert [name for name, *_ in (await send_request(path, "members")).rows] == ["a", "b"]
            for one, other in ((a, b), (b, a)):
                await one.type(b"round %d\n" % number)
                await other.event("message_received", payload=f"round {number}")
            assert b"Traceback" not in a.errors
            assert a.errors.count(b"\n") < LOG_LINES_MAX, a.errors
        assert not any('"member_failed"' in line for line in a.lines + b.lines)
        a.process.send_signal(signal.SIGTERM)
        assert await a.end() == 0  # although many clients are still connected
