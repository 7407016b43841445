"""The recipe for gaps in a topic: once a fault is over, no cache keeps an old value.

The manual makes an exception for a publisher that is cut off and never rejoins. So a round has
either stops or outages, but not both.
"""

import random
from functools import partial

import pytest
import trio

from tests.project.promises.recipe import Recipe
from tests.project.promises.verdicts import check_most, check_never, find_broken_promise
from trio_gossip import Gap, open_member

INVALIDATION = Recipe.find("guides/pubsub.md", 'subscribe("invalidate"')
NAMES = ["web-1", "web-2", "web-3"]

STOPS = ("crash", "terminate")
OUTAGES = ("partition", "cut", "pause", "slow")
# Each round ends with a check, because the gap of a later crash would clear a stale entry.
ROUNDS = [(STOPS, 10), (STOPS, 10), (STOPS, 10), (OUTAGES, 40)]

STALE = "a cache kept an old value"


class Shop:
    """The database as a ledger, and the work of each process.

    Each row changes only once, so that no later invalidation makes up for a lost one.
    """

    def __init__(self, network, recipe):
        self._network = network
        self._recipe = recipe
        self._rng = random.Random(network.seed)
        self._changed = 0  # the rows below this number have their new value
        self._caches = {}
        self._reads = 0
        self._hits = 0
        self.is_writing = True

    async def worker(self, name):
        cache = {}
        self._caches[name] = cache
        async with open_member(join=NAMES) as cluster, trio.open_nursery() as nursery:
            await cluster.wait_ready()
            nursery.start_soon(partial(self._recipe.run, cluster=cluster, rows=cache, Gap=Gap))
            while True:
                await trio.sleep(self._rng.uniform(0.1, 0.5))
                if self.is_writing:
                    self._read_next_rows(cache)
                    self._change_next_row(cluster, cache)

    def check_caches(self):
        stale = [
            f"row {key} on {name} at {self._network.now:.6f}"
            for name, cache in self._caches.items()
            for key, value in cache.items()
            if value != self._select(key)
        ]
        check_never(STALE, stale)

    def check_hits(self):
        check_most("reads were served by a cache", self._hits, self._reads)

    def _select(self, key):
        # This takes no time, because the manual excludes a read that overlaps a write.
        return "new" if int(key) < self._changed else "old"

    def _read_next_rows(self, cache):
        for key in map(str, range(self._changed, self._changed + 20)):
            self._reads += 1
            if key in cache:
                self._hits += 1
            else:
                cache[key] = self._select(key)

    def _change_next_row(self, cluster, cache):
        key = str(self._changed)
        self._changed += 1
        self._network.note(f"{cluster.local.name} changes row {key}")
        cache.pop(key, None)
        cluster.publish("invalidate", key.encode())


async def play(network, recipe):
    shop = Shop(network, recipe)
    network.slow((0.005, 0.05))
    async with network.programs(shop.worker, *NAMES):
        await network.wait_agreed()
        for kinds, seconds in ROUNDS:
            shop.is_writing = True
            async with network.random_faults(*kinds):
                await network.run_for(seconds)
            shop.is_writing = False
            await network.run_for(15)  # subscribers connect again, and read what they have missed
            shop.check_caches()
    shop.check_hits()


@pytest.mark.history(8, quick=0)
async def test_no_cache_keeps_an_old_value_after_a_fault(gossip_network):
    await play(gossip_network, INVALIDATION)


@pytest.mark.long
def test_without_gaps_a_cache_keeps_an_old_value():
    find_broken_promise(STALE, play, INVALIDATION.without(", gaps=True"))
