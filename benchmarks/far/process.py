"""One asyncio process of a contender, which executes the commands on its standard input.

A command names a method of the contender. The response has the method's result and its duration.
Points in time are from the monotonic clock, which all processes share.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import struct
import sys
import time
from contextlib import AsyncExitStack, suppress
from functools import partial

import trio_gossip
from far.link import CLIENT, SERVER
from trio_gossip_transports import Keyring

OURS = "trio-gossip"
TCP = "Plain TCP"

REQUEST = struct.Struct("!I")
"""Every request is the number of bytes that the client wants."""

SMALL_BYTES = 100
VALUE_BYTES = 1000
ITEM_BYTES = 10_000

BURST = 100
"""Small payloads that are published between two turns of the event loop."""

TRANSFER_SECONDS = 240
"""Timeout that only catches hangs."""

ATTEMPT_INTERVAL = 0.25
ATTEMPT_SECONDS = 2
"""Timeout of each attempt during an outage."""


async def respond(request):
    (size,) = REQUEST.unpack(request)
    return bytes(size)


async def produce(request):
    (size,) = REQUEST.unpack(request)
    for _ in range(size // ITEM_BYTES):
        yield bytes(ITEM_BYTES)


async def first_success(operation):
    """Start ``operation`` regularly, and return the time at which one first returns true."""
    succeeded_at = asyncio.get_running_loop().create_future()

    async def attempt():
        has_worked = await operation()
        if has_worked and not succeeded_at.done():
            succeeded_at.set_result(time.monotonic())

    async with asyncio.TaskGroup() as tasks:
        while not succeeded_at.done():
            tasks.create_task(attempt())
            await asyncio.sleep(ATTEMPT_INTERVAL)
    return succeeded_at.result()


async def publish_small(publish, question):
    """Pass the requested bytes to ``publish``, in small payloads."""
    (size,) = REQUEST.unpack(question.payload)
    for number in range(size // SMALL_BYTES):
        publish(bytes(SMALL_BYTES))
        if number % BURST == 0:
            await asyncio.sleep(0)
    return b""


class LongestValue:
    """A replicated state in which the longest value wins."""

    def __init__(self, value):
        self._value = value

    def snapshot(self):
        return self._value

    def merge(self, data):
        self._value = max(self._value, data, key=len)


class Contender:
    """The commands that contenders share. Each transfer returns the payload bytes that arrived."""

    def __init__(self, held):
        self.held = held

    async def prepare(self):
        """Load the client's code, so that no measurement includes imports."""


class PlainTcp(Contender):
    PORT = 9000

    async def serve(self):
        async def handle(reader, writer):
            with suppress(asyncio.IncompleteReadError, ConnectionError):
                while True:
                    writer.write(await respond(await reader.readexactly(REQUEST.size)))
                    await writer.drain()

        await self.held.enter_async_context(await asyncio.start_server(handle, SERVER, self.PORT))

    async def join(self, size):
        """Connect, and fetch ``size`` bytes in one response."""
        reader, writer = await asyncio.open_connection(SERVER, self.PORT)
        self.held.callback(writer.close)
        writer.write(REQUEST.pack(size))
        return len(await reader.readexactly(size))


class Ours(Contender):
    def __init__(self, held, **settings):
        super().__init__(held)
        self._settings = {"profile": "wan", "keyring": Keyring([bytes(range(32))]), **settings}
        self._cluster = None
        self._logins = None
        self._messages = None
        self._events = None
        self._missing_bytes = 0
        self._has_all_deltas = asyncio.Event()

    async def _open(self, name, host, seeds):
        member = trio_gossip.open_member(name, f"{host}:7946", join=seeds, **self._settings)
        self._cluster = await self.held.enter_async_context(member)
        self._logins = self._cluster.expiring("logins", ttl=3600)

    async def prepare(self):
        async with trio_gossip.open_member(
            "trial", "127.0.0.1:0", leave_linger=0, **self._settings
        ):
            pass

    async def serve(self):
        await self._open("server", SERVER, [])

        @self._cluster.answers("call")
        async def call(question):
            return await respond(question.payload)

        @self._cluster.answers("publish")
        async def publish(question):
            async for item in produce(question.payload):
                self._cluster.publish("news", item)
            return b""

    async def fill(self, size):
        for number in range(size // VALUE_BYTES):
            self._cluster.shared.set(f"key{number}", os.urandom(VALUE_BYTES))
            await asyncio.sleep(0)

    async def join(self, size):
        await self._open("client", CLIENT, [f"{SERVER}:7946"])
        await self._cluster.wait_member("server")
        await self._cluster.wait_ready()
        return len(self._cluster.shared.items()) * VALUE_BYTES

    async def connect(self):
        """Open the connections of calls, the topic and expiring keys."""
        self._messages = self.held.enter_context(self._cluster.subscribe("news"))
        await self.topic(ITEM_BYTES)
        await first_success(self.try_flush)

    async def call(self, size, seconds=TRANSFER_SECONDS):
        return len(await self._cluster.ask("server", "call", REQUEST.pack(size), timeout=seconds))

    async def topic(self, size):
        await self._cluster.ask("server", "publish", REQUEST.pack(size), timeout=TRANSFER_SECONDS)
        return await self._read_topic(size)

    async def _read_topic(self, size):
        received = 0
        while received < size:
            message = await anext(self._messages)
            received += len(message.payload)
        return received

    async def hold_replica(self, size):
        """Replicate a state that starts with ``size`` random bytes, and return its loaded size."""
        state = LongestValue(os.urandom(size))
        await self._cluster.replicate(
            "value", snapshot=state.snapshot, merge=state.merge, timeout=TRANSFER_SECONDS
        )
        return len(state.snapshot())

    async def load_replica(self, size):
        return await self.hold_replica(0)

    async def replicate_deltas(self):
        """Open a replica whose snapshot is empty, so that no repair can stand in for a delta."""
        cluster = self._cluster
        replica = await cluster.replicate("deltas", snapshot=lambda: b"", merge=self._count_delta)

        @cluster.answers("deltas")
        async def deltas(question):
            return await publish_small(replica.publish, question)

        @cluster.answers("messages")
        async def messages(question):
            return await publish_small(partial(cluster.publish, "news"), question)

    def _count_delta(self, delta):
        self._missing_bytes -= len(delta)
        if self._missing_bytes == 0:
            self._has_all_deltas.set()

    async def receive_deltas(self, size):
        self._missing_bytes = size
        self._has_all_deltas.clear()
        await self._cluster.ask("server", "deltas", REQUEST.pack(size))
        await self._has_all_deltas.wait()
        return size - self._missing_bytes

    async def receive_messages(self, size):
        # Read while the server publishes, as a replica does.
        publishing = self._cluster.ask("server", "messages", REQUEST.pack(size))
        _, received = await asyncio.gather(publishing, self._read_topic(size))
        return received

    async def start_publishing(self):
        """Publish the numbers from 0 at regular intervals, in the background."""

        async def publish():
            for number in itertools.count():
                self._cluster.publish("news", b"%d" % number)
                await asyncio.sleep(ATTEMPT_INTERVAL)

        self.held.callback(asyncio.create_task(publish()).cancel)

    async def read_numbers(self, count):
        """Return the next ``count`` numbers of the topic."""
        messages = [await anext(self._messages) for _ in range(count)]
        return [int(message.payload) for message in messages]

    async def record_events(self):
        """Start keeping the events for :meth:`wait_for_silence`."""
        self._events = self.held.enter_context(self._cluster.events())

    async def wait_for_silence(self):
        """Wait until this member has noticed an outage."""
        async for event in self._events:
            if isinstance(event, trio_gossip.MemberSuspected | trio_gossip.ContactLost):
                return

    async def recover(self):
        call, flush, topic = await asyncio.gather(
            first_success(self.try_call), first_success(self.try_flush), self._next_arrival()
        )
        return {"call": call, "flush": flush, "topic": topic}

    async def try_call(self):
        try:
            await self.call(SMALL_BYTES, ATTEMPT_SECONDS)
        except (trio_gossip.GossipError, TimeoutError):
            return False
        return True

    async def try_flush(self):
        self._logins.set("login", bytes(SMALL_BYTES))
        late_members = await self._logins.flush(timeout=ATTEMPT_SECONDS)
        return not late_members

    async def _next_arrival(self):
        await anext(self._messages)
        return time.monotonic()


CONTENDERS = {OURS: Ours, TCP: PlainTcp}


async def main(kind, settings):
    async with AsyncExitStack() as held:
        contender = CONTENDERS[kind](held, **json.loads(settings))
        while line := await asyncio.to_thread(sys.stdin.readline):
            arguments = json.loads(line)
            command = arguments.pop("do")
            began = time.monotonic()
            async with asyncio.timeout(TRANSFER_SECONDS):
                result = await getattr(contender, command)(**arguments)
            seconds = time.monotonic() - began
            print(json.dumps({"done": command, "result": result, "seconds": seconds}), flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
