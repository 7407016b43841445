"""A member that serves calls until its input ends. It can run under the previous release.

Its argument is the seed's address. Its handler "slow" has one slot, and returns once "release" has
been called.
"""

import sys

import trio

from trio_gossip import open_member


async def main(seed):
    released = trio.Event()

    async def who(_question):
        return b'"old"'

    async def items(_question):
        yield b'"old"'

    async def slow(_question):
        await released.wait()
        return b"old"

    async def release(_question):
        released.set()

    async with open_member("old", "127.0.0.1:0", join=[seed]) as cluster:
        cluster.answers("who")(who)
        cluster.answers("items")(items)
        cluster.answers("slow", limit=1)(slow)
        cluster.answers("release")(release)
        await cluster.wait_ready()
        cluster.update_tags({"zone": "far"})
        await trio.to_thread.run_sync(sys.stdin.read)


if __name__ == "__main__":
    trio.run(main, sys.argv[1])
