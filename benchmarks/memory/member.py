"""A process with one member, which fills itself or its peer with one kind of data on command."""

from __future__ import annotations

import os
from contextlib import ExitStack

import trio
from common.worker import serve

from trio_gossip import Cluster, open_member

POLL_SECONDS = 0.1
"""The receiver polls, because a watcher of changes would take memory of its own."""

ROOM_SIZE = 64
BATCH = 64
"""Writes between two pauses, so that the figures show stored data and not a backlog."""

ONE_WRITER = {"state_owner_records_max": 65_536, "state_owner_bytes_max": 64 * 2**20}
"""Settings with which one member may fill the shared state."""


def key(number: int) -> str:
    """Return a key of 32 bytes."""
    return f"{number:032}"


class Worker:
    """The commands. Those that make or await data take its ``count`` and the ``size`` of each."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._cluster: Cluster
        self._held = ExitStack()  # never closed: the benchmark kills the process
        self._replica = b""

    async def open(self, **options):
        """Start the member, and wait until it is ready."""
        self._cluster = await self._nursery.start(self._run_member, options)
        await self._cluster.wait_ready()
        return {"address": str(self._cluster.local.address)}

    async def _run_member(self, options, *, task_status):
        async with open_member(bind="127.0.0.1:0", **ONE_WRITER, **options) as cluster:
            task_status.started(cluster)
            await trio.sleep_forever()

    async def peak(self):
        """Report the most resident MiB that this process has had."""
        status = await trio.Path("/proc/self/status").read_text()
        kibibytes = status.partition("VmHWM:")[2].split()[0]
        return {"mebibytes": int(kibibytes) / 1024}

    async def write_expiring(self, count, size):
        keys = self._cluster.expiring("keys", ttl=3600)
        for number in range(count):
            keys.set(key(number), os.urandom(size))
            if number % BATCH == 0:
                await keys.flush()
        late = await keys.flush()
        assert not late
        return {}

    async def write_shared(self, count, size):
        for number in range(count):
            self._cluster.shared.set(key(number), os.urandom(size))
            if number % BATCH == 0:
                await trio.lowlevel.checkpoint()
        return {}

    async def await_shared(self, count, size):
        # items() would make a copy, which would count towards the peak.
        for number in range(count):
            while self._cluster.shared.get(key(number)) is None:  # noqa: ASYNC110 - a watcher would take memory
                await trio.sleep(POLL_SECONDS)
        return {}

    async def enter_rooms(self, count, size):
        for number in range(count):
            room = key(number // ROOM_SIZE)
            self._held.enter_context(self._cluster.presence.enter(room, key(number)))
        return {}

    async def await_rooms(self, count, size):
        for number in range(count // ROOM_SIZE):
            while len(self._cluster.presence.list(key(number))) < ROOM_SIZE:  # noqa: ASYNC110 - a watcher would take memory
                await trio.sleep(POLL_SECONDS)
        return {}

    async def subscribe(self, count, size):
        for number in range(count):
            self._held.enter_context(self._cluster.subscribe(key(number)))
        return {}

    async def subscribe_once(self, count, size):
        return await self.subscribe(1, size)

    async def publish(self, count, size):
        for _ in range(count):
            self._cluster.publish(key(0), os.urandom(size))
            await self._cluster.flush_topics()
        return {}

    async def ignore_events(self, count, size):
        self._held.enter_context(self._cluster.events())
        return {}

    async def send_reliable(self, count, size):
        for _ in range(count):
            await self._cluster.send_reliable("receiver", os.urandom(size))
        return {}

    async def serve_streams(self, count, size):
        @self._cluster.answers("items")
        async def items(_question):
            while True:
                yield os.urandom(size)

        return {}

    async def stall_streams(self, count, size):
        for _ in range(count):
            await self._nursery.start(self._stall_stream)
        return {}

    async def _stall_stream(self, *, task_status):
        async with self._cluster.stream("source", "items") as items:
            await anext(items)
            task_status.started()
            await trio.sleep_forever()

    async def create_replica(self, count, size):
        self._replica = os.urandom(count * size)
        return await self.load_replica(count, size)

    async def load_replica(self, count, size):
        await self._cluster.replicate("state", snapshot=lambda: self._replica, merge=self._merge)
        assert len(self._replica) == count * size
        return {}

    def _merge(self, data: bytes) -> None:
        self._replica = max(self._replica, data)


if __name__ == "__main__":
    trio.run(serve, Worker)
