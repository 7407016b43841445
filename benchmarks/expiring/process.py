"""An asyncio worker, controlled by ``bench_expiring.py`` or ``bench_writes.py``."""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time

from everyday import process as everyday_process

TTL = 3600
VALUE = bytes(100)


class Requests:
    """The commands that are the same for both contenders."""

    def _arrive(self, payload):
        super()._arrive(payload)
        self._delays[-1] = (everyday_process.SENT_AT.unpack_from(payload), self._delays[-1])

    async def time_writes(self, **values):
        """Play an exchange, and return its delays in the order of the writes."""
        return [delay for _, delay in sorted(await self.exchange(**values))]

    async def serve(self, start, sends, reads):
        """Write each (offset, key) of ``sends``. Read it back, or else tell all workers."""
        for offset, key in sends:
            await asyncio.sleep(start + offset - time.monotonic())
            await (self._set if reads else self._publish)(key, VALUE)
            for _ in range(reads):
                if await self._get(key) != VALUE:
                    raise AssertionError(f"{key} lacks the value that was just written")
        await self._flush()

    async def fill(self, first, end):
        """Write small keys, like those of revoked tokens."""
        for at in range(first, end, 500):
            await self._set_all([f"t/{number:030}" for number in range(at, min(at + 500, end))])


class Ours(Requests, everyday_process.Ours):
    _reader = None

    def _settings(self):
        return json.loads(os.environ["BENCH_SETTINGS"])

    async def load(self):
        """Import the library, so that the time until a worker is ready does not include that."""
        from trio_gossip import open_member

        return open_member.__name__

    async def prepare(self, names, topics):
        await super().prepare(names, [])
        self._map = self._cluster.expiring("bench", ttl=TTL)
        self._flush = self._map.flush
        await self._cluster.wait_ready()

    async def watch(self):
        async def read(changes):
            async for change in changes:
                self._arrive(change.value)

        self._reader = self._reader or asyncio.create_task(read(self._map.changes("w/")))

    async def count(self):
        return len(self._map.items("t/"))

    async def _get(self, key):
        return self._map.get(key)

    async def _set(self, key, value):
        self._map.set(key, value)

    _publish = _set

    async def _set_all(self, keys):
        for key in keys:
            self._map.set(key, b"true")
        await self._flush()


class Shared(Ours):
    async def prepare(self, names, topics):
        await super().prepare(names, topics)
        self._map = self._cluster.shared
        self._flush = self._cluster.confirm


class Redis(Requests, everyday_process.Redis):
    async def open(self, name, address):
        await super().open(name, address)
        self._get = self._client.get
        self._publish = self._set_and_publish

    async def watch(self):
        self._delays.clear()

    def _set(self, key, value):
        return self._client.set(key, value, ex=TTL)

    async def _set_all(self, keys):
        pipeline = self._client.pipeline(transaction=False)
        for key in keys:
            pipeline.set(key, b"true", ex=TTL)
        await pipeline.execute()

    async def _set_and_publish(self, key, value):
        await self._set(key, value)
        await self._client.publish("all", value)

    async def _flush(self):
        """Do nothing: the server has confirmed each write."""


if __name__ == "__main__":
    kind, checkout = sys.argv[1:]
    contenders = {"redis": Redis, "ours": Ours, "shared": Shared}
    asyncio.run(everyday_process.main(contenders[kind], checkout))
