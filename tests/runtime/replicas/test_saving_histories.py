"""Random histories with stores and full stops, which lose nothing that a graceful stop saved."""

import random
from itertools import count

import pytest

from tests.runtime.replicas.workers import play_on_hosts
from trio_gossip.testing import AsyncioNetwork, GossipNetwork

HOSTS = "ab"
STEPS = 14


class History:
    """Workers of two hosts that start, write and end at random. Some never meet the others.

    Attributes:
        owed: For each host, the words that a worker had when it stopped gracefully there.
    """

    def __init__(self, hosts):
        self.hosts = hosts
        self.network = hosts.network
        self.rng = random.Random(hosts.network.seed)
        self.numbers = count(1)
        self.workers = []
        self.owed = {host: set() for host in HOSTS}

    def new_word(self):
        return b"w%d" % next(self.numbers)

    def some_workers(self):
        return [worker for worker in self.workers if self.rng.random() < 0.5]

    async def start(self):
        for _ in range(self.rng.randint(1, 3)):
            worker = await self.hosts.start(
                f"{self.rng.choice(HOSTS)}{next(self.numbers)}",
                apart=self.rng.random() < 0.3,
                required=False,
                timeout=self.rng.choice([0, 3]),
            )
            worker.mark = b" " * self.rng.randrange(3)
            self.workers.append(worker)

    async def stop(self, leaving=None):
        leaving = self.some_workers() if leaving is None else leaving
        for worker in leaving:
            worker.last_words = {self.new_word()}
            self.owed[worker.name[0]] |= worker.words | worker.last_words
            self.workers.remove(worker)
        await self.hosts.site.terminate(*leaving)

    async def kill(self, victims=None):
        for worker in self.some_workers() if victims is None else victims:
            self.workers.remove(worker)
            await self.network.crash(worker.name)

    async def stop_all_and_check(self):
        await self.rng.choice([self.stop, self.stop, self.kill])(list(self.workers))
        for host in HOSTS:
            alone = await self.hosts.start(f"{host}{next(self.numbers)}", apart=True)
            assert self.owed[host] <= alone.at_return
            await self.network.crash(alone.name)

    async def lock(self):
        self.network.lock_store(self.rng.choice(HOSTS)).end_after(self.rng.uniform(0.1, 4))

    async def reject(self):
        """Write a word that some workers cannot merge, as a new format would be."""
        word = self.new_word()
        writer = self.rng.choice(self.workers)
        for worker in self.some_workers():
            if worker is not writer:
                worker.rejected_word = word
        writer.write(word)
        await self.stop([writer])

    async def pause(self):
        with self.network.pause(self.rng.choice(self.workers).name):
            await self.hosts.sleep(self.rng.choice([1, 15]))

    async def split(self):
        with self.network.partition(["a"], ["b"]):
            await self.hosts.sleep(self.rng.choice([1, 8]))
            await self.stop()

    async def set_clock(self):
        self.network.set_clock(self.rng.choice(HOSTS), self.rng.choice([-86400, 0, 86400]))

    async def run(self):
        for host in HOSTS:
            self.network.add_host(host)
        self.network.set_faults(latency=self.rng.choice([0.0005, 0.15]))
        deploys = [self.start, self.start, self.stop, self.stop, self.stop_all_and_check]
        faults = [self.kill, self.lock, self.reject, self.pause, self.split, self.set_clock]
        for _ in range(STEPS):
            step = self.rng.choice(deploys + faults) if self.workers else self.start
            await step()
            for worker in self.some_workers():
                worker.write(self.new_word())
            await self.hosts.sleep(self.rng.choice([0, 0.5, 2]))
        await self.stop_all_and_check()


@pytest.mark.history(12, quick=0)
def test_no_write_is_lost_that_a_graceful_stop_has_saved(gossip_seed):
    async def scene(hosts):
        await History(hosts).run()

    play_on_hosts(scene, AsyncioNetwork if gossip_seed % 3 == 2 else GossipNetwork, gossip_seed)
