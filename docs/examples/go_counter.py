"""The counter of replicated_counter.py, shared with the members that run go_counter.go."""

import sys

import trio
from replicated_counter import Counter

from trio_gossip import open_member


async def main(seeds: list[str]) -> None:
    counter = Counter()
    async with open_member(join=seeds, wire="memberlist", env=True) as cluster:
        replica = await cluster.replicate("starts", snapshot=counter.snapshot, merge=counter.merge)
        replica.publish(counter.increment())
        while True:
            print("starts:", counter.total)
            await trio.sleep(1)


if __name__ == "__main__":
    try:
        trio.run(main, sys.argv[1:])
    except* KeyboardInterrupt:
        pass
