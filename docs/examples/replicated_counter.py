"""A grow-only counter, replicated as a memberlist Delegate would do it."""

import json
import random
import sys
import uuid
from contextlib import suppress

import trio

from trio_gossip import BroadcastRateError, GossipError, MemberJoined, MessageReceived, open_member

PUSH_PULL_SECONDS = 30


class Counter:
    def __init__(self, cluster):
        self.cluster = cluster
        # Not the member's name: after a restart, its old count would hide the new additions.
        self.process = uuid.uuid4().hex
        self.counts = {self.process: 0}  # LocalState

    @property
    def total(self):
        return sum(self.counts.values())

    def increment(self):
        self.counts[self.process] += 1
        update = json.dumps({self.process: self.counts[self.process]})
        with suppress(BroadcastRateError):  # a later broadcast or push/pull carries the count
            self.cluster.broadcast(update.encode(), key=b"count")  # QueueBroadcast

    def merge(self, counts):  # MergeRemoteState
        for process, count in counts.items():
            self.counts[process] = max(count, self.counts.get(process, 0))

    async def run(self):
        @self.cluster.answers_json("push-pull")
        async def answer(counts):
            self.merge(counts)
            return self.counts

        with self.cluster.events() as events:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.push_pull_regularly)
                async for event in events:
                    if isinstance(event, MessageReceived):  # NotifyMsg
                        self.merge(json.loads(event.payload))
                    elif isinstance(event, MemberJoined):  # NotifyJoin
                        nursery.start_soon(self.push_pull, event.member)

    async def push_pull_regularly(self):
        name = self.cluster.local.name
        rng = random.Random(name)  # seeded, so that a test can be replayed
        while True:
            peers = [member for member in self.cluster.members() if member.name != name]
            if peers:
                await self.push_pull(rng.choice(peers))
            await trio.sleep(PUSH_PULL_SECONDS)

    async def push_pull(self, peer):
        try:
            counts = await self.cluster.ask_json(peer, "push-pull", self.counts, timeout=10)
        except GossipError:
            return  # the peer may be starting, busy or gone; a later push/pull makes up for it
        self.merge(counts)


async def main(name, *seeds):
    async with (
        open_member(name, cluster="counter", join=seeds) as cluster,
        trio.open_nursery() as nursery,
    ):
        counter = Counter(cluster)
        nursery.start_soon(counter.run)
        counter.increment()
        while True:
            await trio.sleep(1)
            print("starts:", counter.total)


if __name__ == "__main__":
    try:
        trio.run(main, *sys.argv[1:])
    except* KeyboardInterrupt:
        pass
