"""A worker on asyncio or trio, which ``bench_everyday.py`` controls with JSON lines.

Its arguments are the contender and the checkout to import. It imports only its own library.
"""

from __future__ import annotations

import asyncio
import json
import os
import struct
import sys
import time
from contextlib import AsyncExitStack
from pathlib import Path

SENT_AT = struct.Struct("d")
"""The start of each message: its time of publication, on a clock that all processes share."""

TIMEOUT_SECONDS = 15
"""Seconds after the end of a round at which missing messages count as lost."""


class Application:
    """The commands that are the same for all contenders."""

    def __init__(self, stack):
        self._stack = stack
        self._delays = []
        self._expected = None
        self._complete = self._event()
        self._tasks = []  # asyncio keeps only weak references to them

    # A worker on trio replaces these four.
    _event = staticmethod(asyncio.Event)
    _sleep = staticmethod(asyncio.sleep)

    def _start(self, function, *arguments):
        self._tasks.append(asyncio.create_task(function(*arguments)))

    async def _wait_complete(self, seconds):
        timer = asyncio.get_running_loop().call_later(seconds, self._complete.set)
        await self._complete.wait()
        timer.cancel()

    def _arrive(self, payload):
        self._delays.append(time.monotonic() - SENT_AT.unpack_from(payload)[0])
        if len(self._delays) == self._expected:
            self._complete.set()

    async def exchange(self, start, seconds, sends, size, expected):
        """Publish each (offset, topic) of ``sends``, and return the delays of what arrives."""
        self._expected = expected
        filler = bytes(size - SENT_AT.size)
        self._complete = self._event()
        for offset, topic in sends:
            await self._sleep(max(start + offset - time.monotonic(), 0))
            await self._publish(topic, SENT_AT.pack(time.monotonic()) + filler)
        if len(self._delays) < expected:
            timeout = max(start + seconds - time.monotonic(), 0) + TIMEOUT_SECONDS
            await self._wait_complete(timeout)
        delays = self._delays
        self._delays = []
        return delays

    async def compute(self, step):
        """Start a task that computes, and yields to the loop every ``step`` seconds."""

        async def work():
            while self._is_computing:
                end = time.perf_counter() + step
                while time.perf_counter() < end:
                    pass
                self._steps += 1
                await self._sleep(0)

        self._steps = 0
        self._is_computing = True
        self._start(work)

    async def progress(self, stop):
        """Return the time and that task's steps so far, and optionally stop it."""
        if stop:
            self._is_computing = False
        return time.monotonic(), self._steps

    async def echo(self, count, size):
        """Make ``count`` calls, one at a time, and return their durations."""
        request = bytes(size)
        durations = []
        for _ in range(count):
            began = time.monotonic()
            if len(await self._call(request)) != size:
                raise AssertionError("the response differs from the request")
            durations.append(time.monotonic() - began)
        return durations


class Ours(Application):
    def _settings(self):
        """Return the member's settings that differ from the defaults."""
        return {}

    async def open(self, name, address):
        from trio_gossip import open_member
        from trio_gossip_transports import Keyring

        async def respond(request):
            return request.payload

        seeds = [address] if address else []
        keyring = Keyring([bytes(range(32))])
        opening = open_member(
            name=name, bind="127.0.0.1:0", join=seeds, keyring=keyring, **self._settings()
        )
        self._cluster = await self._stack.enter_async_context(opening)
        self._cluster.answers("echo")(respond)
        return str(self._cluster.local.address)

    async def prepare(self, names, topics):
        async def read(messages):
            async for message in messages:
                self._arrive(message.payload)

        for name in names:
            await self._cluster.wait_member(name)
        self._callee = names[0]
        if topics:
            self._start(read, self._cluster.subscribe(*topics))

    async def _publish(self, topic, payload):
        self._cluster.publish(topic, payload)

    def _call(self, request):
        return self._cluster.ask(self._callee, "echo", request)


class OursOnTrio(Ours):
    """A trio program, whose member runs in the program's own thread."""

    def __init__(self, stack):
        import trio

        self._trio = trio
        self._event = trio.Event
        self._sleep = trio.sleep
        super().__init__(stack)

    def _start(self, function, *arguments):
        self._nursery.start_soon(function, *arguments)

    async def _wait_complete(self, seconds):
        with self._trio.move_on_after(seconds):
            await self._complete.wait()

    async def open(self, name, address):
        own_address = await super().open(name, address)
        self._nursery = await self._stack.enter_async_context(self._trio.open_nursery())
        self._stack.callback(self._nursery.cancel_scope.cancel)
        return own_address


class Redis(Application):
    async def open(self, name, address):
        import redis.asyncio

        self._client = redis.asyncio.from_url(f"redis://{address}")
        self._publish = self._client.publish

    async def prepare(self, names, topics):
        async def read(pubsub):
            async for item in pubsub.listen():
                if item["type"] == "message":
                    self._arrive(item["data"])

        if topics:
            pubsub = self._client.pubsub()
            await pubsub.subscribe(*topics)
            self._start(read, pubsub)


class Grpc(Application):
    async def open(self, name, address):
        import grpc

        async def respond(request, _):
            return request

        if address:
            self._channel = self._connect(grpc, address, [("grpc.enable_http_proxy", 0)])
            self._call = self._channel.unary_unary("/everyday/echo")
            return None
        methods = {"echo": grpc.unary_unary_rpc_method_handler(respond)}
        service = grpc.method_handlers_generic_handler("everyday", methods)
        self._server = grpc.aio.server(handlers=[service])
        address = self._listen(grpc)
        await self._server.start()
        return address

    def _listen(self, _grpc):
        return f"127.0.0.1:{self._server.add_insecure_port('127.0.0.1:0')}"

    def _connect(self, grpc, address, options):
        return grpc.aio.insecure_channel(address, options)

    async def prepare(self, **_):
        """Do nothing: the first call connects."""


class GrpcWithTls(Grpc):
    """gRPC with a server certificate. The address includes the authority that has signed it."""

    def _listen(self, grpc):
        import trustme

        authority = trustme.CA()
        issued = authority.issue_cert("127.0.0.1")
        pair = issued.private_key_pem.bytes(), issued.cert_chain_pems[0].bytes()
        port = self._server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([pair]))
        return f"127.0.0.1:{port}", authority.cert_pem.bytes().decode()

    def _connect(self, grpc, address, options):
        target, authority = address
        credentials = grpc.ssl_channel_credentials(authority.encode())
        return grpc.aio.secure_channel(target, credentials, options)


async def obey(contender, checkout, commands):
    """Run each line of ``commands`` on a contender, and print its result."""
    sys.path[:0] = [checkout, str(Path(checkout, "transports"))]
    async with AsyncExitStack() as stack:
        application = contender(stack)
        async for line in commands:
            values = json.loads(line)
            do = values.pop("do")
            result = await getattr(application, do)(**values)
            print(json.dumps({"done": do, "result": result}), flush=True)


async def main(contender, checkout):
    commands = asyncio.StreamReader(limit=1 << 24)
    protocol = asyncio.StreamReaderProtocol(commands)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    await obey(contender, checkout, commands)


def main_on_trio(contender, checkout):
    import trio

    async def commands():
        rest = b""
        async for data in trio.lowlevel.FdStream(os.dup(sys.stdin.fileno())):
            *lines, rest = (rest + data).split(b"\n")
            for line in lines:
                yield line

    trio.run(obey, contender, checkout, commands())


if __name__ == "__main__":
    kind, checkout = sys.argv[1:]
    if kind == "trio":
        main_on_trio(OursOnTrio, checkout)
    else:
        contenders = {"redis": Redis, "grpc": Grpc, "grpc+tls": GrpcWithTls, "ours": Ours}
        asyncio.run(main(contenders[kind], checkout))
