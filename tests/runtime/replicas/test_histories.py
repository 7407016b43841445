"""Random deploys and faults without the periodic exchange, which lose no settled write."""

import itertools
import random

import pytest

from tests.runtime.replicas.deployment import play
from tests.tiers import slow
from trio_gossip.testing import AsyncioNetwork, GossipNetwork

VOTERS = ["v1", "v2", "v3"]
STEPS = 6
HOLDERS_MIN = 3
HOLDERS_MAX = 6
CLOCK_ERRORS = [-86400, -90, 0, 90, 86400]
BOUND = 30
"""Virtual seconds within which a start or a repair must end, once the membership agrees."""


class History:
    """Holders that start, write, stop and fail at random, beside members without the replica.

    Attributes:
        owed: The words that every holder must have after a step.
        settled: The words that every holder had after the previous step.
    """

    def __init__(self, site):
        self.site = site
        self.network = site.network
        self.rng = random.Random(site.network.seed)
        self.clock_rng = random.Random(f"clocks {site.network.seed}")
        self.numbers = itertools.count()
        self.bystanders = site.settings.get("quorum", ["plain"])
        self.holders = []
        self.owed = set()
        self.settled = set()
        self.played = []

    def new_word(self):
        return b"w%d" % next(self.numbers)

    def write(self, *writers):
        for writer in writers:
            word = self.new_word()
            writer.write(word)
            self.owed.add(word)

    def set_clock(self, name):
        """Make a host's wall clock wrong, or correct it, in the histories with an odd seed."""
        if self.network.seed % 2 == 1:
            self.network.set_clock(name, self.clock_rng.choice(CLOCK_ERRORS))

    async def start(self, count):
        names = [f"m{next(self.numbers)}" for _ in range(count)]
        for name in names:
            self.network.add_host(name)
            self.set_clock(name)
        return [await self.site.open(name, replicates=True) for name in names]

    async def expect_loaded(self, newcomers):
        await self.site.until(lambda: all(each.replica for each in newcomers), BOUND, self.describe)
        for newcomer in newcomers:
            assert self.settled <= newcomer.at_return, self.describe()
        self.holders += newcomers

    async def stop(self, *leaving):
        """Stop holders at once, each with a published and an unpublished last write."""
        for holder in leaving:
            self.write(holder)
            holder.last_words = {self.new_word()}
            self.owed |= holder.last_words
            self.holders.remove(holder)
        await self.site.terminate(*leaving)

    async def grow(self):
        self.write(*self.holders)
        newcomers = await self.start(self.rng.randint(1, 2))
        self.write(*self.holders)
        await self.expect_loaded(newcomers)
        self.write(*newcomers)

    async def shrink(self):
        count = self.rng.randint(1, len(self.holders) - 2)
        await self.stop(*self.rng.sample(self.holders, count))

    async def roll(self):
        for old in list(self.holders):
            await self.expect_loaded(await self.start(1))
            await self.stop(old)

    async def replace_all(self):
        """Stop all holders as soon as they know their successors."""
        newcomers = await self.start(HOLDERS_MIN)
        await self.network.wait_agreed()
        await self.stop(*self.holders)
        await self.expect_loaded(newcomers)

    async def crash_in_mid_publish(self):
        """Crash a writer whose last delta can reach only some holders."""
        writer = self.holders.pop(self.rng.randrange(len(self.holders)))
        for holder in self.rng.sample(self.holders, self.rng.randrange(1, len(self.holders))):
            self.network.cut(writer.name, holder.name)
        writer.write(self.new_word())
        await self.site.sleep(0.1)
        await self.network.crash(writer.name)
        if self.rng.random() < 0.5:
            self.network.heal()
        await self.expect_loaded(await self.start(self.rng.randint(0, 1)))

    async def partition(self):
        """Write on both sides. A writer may crash, so that its topic cannot repair the loss."""
        self.rng.shuffle(self.holders)
        border = self.rng.randrange(2, len(self.holders))
        names = [each.name for each in self.holders]
        sides = [names[:border], names[border:]]
        for name in self.bystanders:
            self.rng.choice(sides).append(name)
        with self.network.partition(*sides):
            self.write(*self.holders)
            await self.site.sleep(self.rng.choice([1, 6, 30]))
            self.write(*self.holders)
            if self.rng.random() < 0.5:
                writer = self.holders.pop(0)
                await self.site.sleep(1)
                await self.network.crash(writer.name)
                self.owed &= set().union(*(each.words for each in self.holders))

    async def pause(self):
        paused, writer = self.rng.sample(self.holders, 2)
        self.write(paused)
        with self.network.pause(paused.name):
            self.write(writer)
            await self.site.sleep(self.rng.choice([1, 6, 30]))
            if self.rng.random() < 0.5:
                await self.stop(writer)

    async def pause_during_start(self):
        """Pause a newcomer, or a holder from which it may be loading."""
        (newcomer,) = await self.start(1)
        holder, writer = self.rng.sample(self.holders, 2)
        await self.site.sleep(self.rng.uniform(0, 0.3))
        with self.network.pause(self.rng.choice([newcomer, holder]).name):
            self.write(writer)
            await self.site.sleep(self.rng.choice([1, 6, 30]))
        await self.expect_loaded([newcomer])

    async def leave_and_join(self):
        absent, writer = self.rng.sample(self.holders, 2)
        self.write(absent)
        await absent.cluster.leave()
        self.write(writer)
        await self.site.sleep(self.rng.choice([0, 1, 10]))
        await absent.cluster.join([writer.name])

    def missing(self):
        everything = self.owed.union(self.settled, *(each.words for each in self.holders))
        return {each.name: everything - each.words for each in self.holders}

    def describe(self):
        return f"after {self.played}; missing: {self.missing()}"

    def choose_step(self):
        if len(self.holders) < HOLDERS_MIN:
            return self.grow
        if len(self.holders) >= HOLDERS_MAX:
            return self.shrink
        deploys = [self.grow, self.shrink, self.roll, self.replace_all, self.leave_and_join]
        faults = [self.crash_in_mid_publish, self.partition, self.pause, self.pause_during_start]
        return self.rng.choice([*deploys, *faults])

    async def run(self):
        self.network.set_faults(latency=self.rng.choice([0.0005, 0.04, (0.001, 0.03)]))
        for name in self.bystanders:
            await self.site.open(name)
        await self.expect_loaded(await self.start(HOLDERS_MIN))
        for _ in range(STEPS):
            step = self.choose_step()
            self.played.append(step.__name__)
            self.set_clock(self.clock_rng.choice(self.holders).name)
            await step()
            await self.network.wait_agreed(within=120)
            await self.site.until(lambda: not any(self.missing().values()), BOUND, self.describe)
            self.settled = set(self.holders[0].words)
            # A repair that is still due would hide the lack of one in the next step.
            await self.site.sleep(self.rng.choice([0, 4, 4]))


@pytest.mark.history(8, quick=0)
@pytest.mark.parametrize("settings", [{}, slow({"quorum": VOTERS})], ids=["no quorum", "quorum"])
def test_replicas_converge_and_lose_no_settled_write(gossip_seed, settings):
    async def scene(site):
        site.settings.update(settings)
        await History(site).run()

    # CI plays only the seeds 0 and 1, which must reach both loops.
    play(scene, AsyncioNetwork if gossip_seed % 3 == 1 else GossipNetwork, gossip_seed)
