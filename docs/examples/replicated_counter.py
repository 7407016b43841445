"""A grow-only counter. The comments name the parts of memberlist that it replaces."""

import json
import sys
import uuid

import trio

from trio_gossip import open_member


class Counter:
    def __init__(self) -> None:
        # Not the member's name: after a restart, its old count could hide the new additions.
        self.process = uuid.uuid4().hex
        self.counts: dict[str, int] = {}

    @property
    def total(self) -> int:
        return sum(self.counts.values())

    def increment(self) -> bytes:
        """Add one, and return the delta."""
        count = self.counts.get(self.process, 0) + 1
        self.counts[self.process] = count
        return json.dumps({self.process: count}).encode()

    def snapshot(self) -> bytes:  # LocalState
        return json.dumps(self.counts, sort_keys=True).encode()

    def merge(self, data: bytes) -> None:  # MergeRemoteState and NotifyMsg
        for process, count in json.loads(data).items():
            self.counts[process] = max(count, self.counts.get(process, 0))


async def main(name: str, seeds: list[str]) -> None:
    counter = Counter()
    async with open_member(name, cluster="counter", join=seeds) as cluster:
        replica = await cluster.replicate("starts", snapshot=counter.snapshot, merge=counter.merge)
        replica.publish(counter.increment())  # QueueBroadcast
        while True:
            print("starts:", counter.total)
            await trio.sleep(1)


if __name__ == "__main__":
    try:
        trio.run(main, sys.argv[1], sys.argv[2:])
    except* KeyboardInterrupt:
        pass
