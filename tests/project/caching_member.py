"""A member with the manual's cache. It reads commands from its input, and responds with JSON."""

import json
import sys

import read_through
import trio

from trio_gossip import UnavailableError, open_member


class Worker:
    """The commands. All workers append the keys that they compute to one file."""

    def __init__(self, log):
        self._log = log
        self.cache = None

    async def compute(self, key):
        async with await trio.open_file(self._log, "a") as file:
            await file.write(f"{key}\n")
        await trio.sleep(0.2)  # the work, during which more callers arrive
        return b"\x89PNG" + key.encode()

    async def wait_serving(self, count):
        cluster = self.cache.cluster
        with cluster.events() as events:
            while len(cluster.members(tag=read_through.SERVING)) != int(count):
                await anext(events)
        await cluster.wait_ready()

    async def read(self, *keys):
        """Read the keys concurrently, and return the number of right values."""
        right = []

        async def read_one(key):
            try:
                right.append(await self.cache.get(key) == b"\x89PNG" + key.encode())
            except UnavailableError as error:
                print(repr(error), file=sys.stderr)

        async with trio.open_nursery() as nursery:
            for key in keys:
                nursery.start_soon(read_one, key)
        return right.count(True)


async def main(log, name, address, *seeds):
    worker = Worker(log)
    async with (
        open_member(name, address, join=seeds, plain=True) as cluster,
        read_through.open_cache(cluster, worker.compute) as worker.cache,
    ):
        while line := await trio.to_thread.run_sync(sys.stdin.readline, abandon_on_cancel=True):
            command, *arguments = line.split()
            print(json.dumps(await getattr(worker, command)(*arguments)), flush=True)


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
