"""A publisher or subscriber process, which ``bench_topics.py`` controls with JSON lines.

Each payload starts with the time of its publication, on a clock that all processes share.
"""

from __future__ import annotations

import asyncio
import json
import struct
import sys
import time
from contextlib import AsyncExitStack

from common import harness  # noqa: F401  # makes the project importable

from trio_gossip import Gap, open_member
from trio_gossip_transports import Keyring

TOPICS = [f"topic-{number}" for number in range(1000)]
PAYLOAD = struct.Struct("d92x")
BATCH = 100
"""Number of messages after which the publisher yields to its loop, or executes its pipeline."""

TIMEOUT_SECONDS = 10
"""Seconds without a message after which a subscriber counts the rest as lost."""


class Tally:
    """The messages that a subscriber receives in one measurement."""

    def start(self, expected):
        self._expected = expected
        self._gaps = 0
        self._payloads = []
        self._times = []
        self._complete = asyncio.Event()

    def add(self, payload):
        self._payloads.append(payload)
        self._times.append(time.monotonic())
        if len(self._times) == self._expected:
            self._complete.set()

    def add_gap(self):
        self._gaps += 1

    async def finish(self):
        """Wait for the expected messages, and return a summary."""
        count = -1
        while count < len(self._times) < self._expected:
            count = len(self._times)
            waiting = asyncio.create_task(self._complete.wait())
            await asyncio.wait([waiting], timeout=TIMEOUT_SECONDS)
            waiting.cancel()
        latest = zip(self._times[-1000:], self._payloads[-1000:], strict=True)
        return {
            "count": len(self._times),
            "gaps": self._gaps,
            "ended": self._times[-1] if self._times else None,
            "latencies": [now - PAYLOAD.unpack(payload)[0] for now, payload in latest],
        }


class Ours:
    async def connect(self, stack, kind, name, address):
        security = {"keyring": Keyring([bytes(range(32))])}
        if kind.endswith("+plain"):
            security = {"plain": True}  # like Redis and NATS
        seeds = [address] if address else []
        opening = open_member(name=name, bind="127.0.0.1:0", join=seeds, **security)
        self._cluster = await stack.enter_async_context(opening)
        return str(self._cluster.local.address)

    async def subscribe(self, tally):
        async def read(messages):
            async for item in messages:
                if isinstance(item, Gap):
                    tally.add_gap()
                else:
                    tally.add(item.payload)

        await self._cluster.wait_member("publisher")
        self._reader = asyncio.create_task(read(self._cluster.subscribe(*TOPICS, gaps=True)))

    async def publish(self, topics, payload):
        for topic in topics:
            self._cluster.publish(topic, payload)

    def count_suspicions(self):
        return self._cluster.statistics().engine.counters.get("member_suspected", 0)


class Redis:
    async def connect(self, stack, kind, name, address):
        import redis.asyncio

        self._client = await stack.enter_async_context(redis.asyncio.from_url(f"redis://{address}"))
        return address

    async def subscribe(self, tally):
        async def read(messages):
            async for item in messages:
                tally.add(item["data"])

        pubsub = self._client.pubsub()
        await pubsub.subscribe(*TOPICS)
        messages = pubsub.listen()
        for _ in TOPICS:  # subscription confirmations
            await anext(messages)
        self._reader = asyncio.create_task(read(messages))

    async def publish(self, topics, payload):
        if len(topics) == 1:
            await self._client.publish(topics[0], payload)
            return
        pipeline = self._client.pipeline(transaction=False)
        for topic in topics:
            pipeline.publish(topic, payload)
        await pipeline.execute()


class Nats:
    async def connect(self, stack, kind, name, address):
        import nats

        self._client = await nats.connect(f"nats://{address}")
        stack.push_async_callback(self._client.close)
        return address

    async def subscribe(self, tally):
        async def on_message(message):
            tally.add(message.data)

        for topic in TOPICS:
            await self._client.subscribe(topic, cb=on_message)
        await self._client.flush()

    async def publish(self, topics, payload):
        for topic in topics:
            await self._client.publish(topic, payload)


async def publish(client, case, count, interval):
    """Publish the messages of a case, and return the start time."""
    names = TOPICS if case == "many" else TOPICS[:1]
    topics = [names[number % len(names)] for number in range(count)]
    size = 1 if case == "single" else BATCH
    pause = interval if case == "single" else 0
    began = time.monotonic()
    for start in range(0, count, size):
        await client.publish(topics[start : start + size], PAYLOAD.pack(time.monotonic()))
        await asyncio.sleep(pause)
    return began


def report(value):
    print(json.dumps(value), flush=True)


async def main(kind, name, address):
    client = {"redis": Redis, "nats": Nats}.get(kind, Ours)()
    tally = Tally()
    tally.start(0)
    async with AsyncExitStack() as stack:
        address = await client.connect(stack, kind, name, address)
        if name != "publisher":
            await client.subscribe(tally)
        report(address)
        while line := await asyncio.to_thread(sys.stdin.readline):
            command, *arguments = json.loads(line)
            if command == "suspicions":
                report(client.count_suspicions())
            elif command == "expect":
                tally.start(*arguments)
                report("ready")
                report(await tally.finish())
            else:
                report(await publish(client, command, *arguments))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
