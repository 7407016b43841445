"""A member that owns keys and calls their owners, in 0.7 or later: ``owning.py NAME [SEED]``.

It prints its address, then runs one command from each line of its input and prints the result.
"""

import json
import sys

import trio

from trio_gossip import Config, open_cluster
from trio_gossip._runtime.readiness import Hold
from trio_gossip_transports import open_socket_transport

REPEATS = 8
"""Enough calls for their numbers to have each of the low bits."""


async def call_owner(cluster, owner):
    """Make plain and streaming calls for a key of a member, and return who has responded."""
    await cluster.wait_member(owner)
    key = next(key for key in map(str, range(1000)) if cluster.owners(key)[0].name == owner)
    names = set()
    for _ in range(REPEATS):
        names.add((await cluster.ask_owner(key, "who", timeout=30)).decode())
    for _ in range(REPEATS):
        async with cluster.stream_owner(key, "items", timeout=30) as items:
            names.update([item.decode() async for item in items])
    return sorted(names)


async def main(name, *seeds):
    async with (
        await open_socket_transport("127.0.0.1", 0) as transport,
        open_cluster(Config(name=name), transport) as cluster,
    ):

        @cluster.answers("who")
        async def who(_):
            return name.encode()

        @cluster.answers("items")
        async def items(_):
            yield name.encode()

        await cluster.join(seeds)
        print(json.dumps(str(cluster.local.address)), flush=True)
        while line := await trio.to_thread.run_sync(sys.stdin.readline):
            result = None
            match line.split():
                case ["ready"]:
                    await cluster.wait_ready()
                case ["hold"]:  # a real fetch ends too soon for a test to call during it
                    cluster._driver.readiness.set(Hold.EXPIRING, "a test says so")
                case ["call", owner]:
                    result = await call_owner(cluster, owner)
            print(json.dumps(result), flush=True)


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
