"""A test cluster over configurable transports that records messages and suspicions."""

from collections import Counter
from contextlib import asynccontextmanager

import trio

from tests.runtime.world import World
from trio_gossip import MemberFailed, MemberSuspected, MessageReceived


class RecordedCluster(World):
    """A cluster joined through its first member that records suspicions, failures and messages."""

    def __init__(self, nursery):
        super().__init__(nursery)
        self.alarms = []
        self.messages = Counter()

    async def start(self, name, transport=None, **options):
        cluster = await super().start(name, transport=transport, **options)
        self._nursery.start_soon(self._listen, name, cluster)
        others = [life.cluster for other, life in self.lives.items() if other != name]
        if others:
            await cluster.join([str(others[0].local.address)])
        return cluster

    async def _listen(self, name, cluster):
        with cluster.events(limit=1 << 16) as events:
            async for event in events:
                if isinstance(event, MemberSuspected | MemberFailed):
                    self.alarms.append(event)
                elif isinstance(event, MessageReceived):
                    self.messages[name, event.payload] += 1

    @property
    def clusters(self):
        return {name: life.cluster for name, life in self.lives.items()}

    async def agreed(self):
        """Wait until every member sees all the others."""
        await self.wait_agreed(list(self.clusters.values()))

    async def leave(self, name):
        """Leave gracefully, then stop the process."""
        await self.clusters[name].leave()
        await self.kill(name)
        await trio.sleep(0.1)


@asynccontextmanager
async def recorded_cluster():
    async with trio.open_nursery() as nursery:
        yield RecordedCluster(nursery)
        nursery.cancel_scope.cancel()
