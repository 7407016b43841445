"""A worker that keeps changing a saved replica, until its standard input closes.

Arguments: its name, the store, the bytes of the state, and the seeds. The state is a count for each
worker, as a line of JSON, followed by padding. Each line of input names a shared key to set.
"""

import asyncio
import json
import sys

from trio_gossip import open_member

WRITES_PER_SECOND = 10


def counts_in(data):
    return json.loads(data[: data.index(b"\n")])


def report(**values):
    print(json.dumps(values), flush=True)


async def main(name, store, size, *seeds):
    counts = {name: 0}
    padding = b"x" * int(size)

    def snapshot():
        return json.dumps(counts, sort_keys=True).encode() + b"\n" + padding

    def merge(data):
        for writer, count in counts_in(data).items():
            counts[writer] = max(count, counts.get(writer, 0))

    async def keep_writing():
        while True:
            counts[name] += 1
            replica.publish(json.dumps({name: counts[name]}).encode() + b"\n")
            await asyncio.sleep(1 / WRITES_PER_SECOND)

    async with open_member(name, "127.0.0.1:0", join=seeds, store=store) as cluster:
        replica = await cluster.replicate("counts", snapshot=snapshot, merge=merge, save=True)
        writing = asyncio.create_task(keep_writing())
        report(address=str(cluster.local.address))
        while line := await asyncio.to_thread(sys.stdin.readline):
            cluster.shared.set(json.loads(line)["key"], b"value")
        writing.cancel()
        counts[name] += 1  # unpublished, so that no two workers stop with the same state
        report(count=counts[name])


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
