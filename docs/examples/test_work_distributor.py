"""Tests of the work distributor: three members in one process, in virtual time."""

from functools import partial

import pytest
import trio
from work_distributor import CarefulDistributor, Distributor, MajorityDistributor

from trio_gossip import open_member

KEYS = [f"key-{number}" for number in range(6)]

FIRST = Distributor
MAJORITY = partial(MajorityDistributor, size=3)
CAREFUL = partial(CarefulDistributor, size=3, hand_over=60.0)


class Ledger:
    """A record of which member works on which key, also written to the test's trace."""

    def __init__(self, network, distributor):
        self.network = network
        self.distributor = distributor
        self.workers = {key: [] for key in KEYS}
        self.clashes = []
        self.clashed = trio.Event()

    async def follow(self, cluster):
        """Run a distributor on this member until the member stops."""
        work = partial(self.work, cluster.local.name)
        await self.distributor(cluster, KEYS, work).run()

    async def work(self, name, key):
        """Stand in for real work, such as reading a camera or sending mail."""
        self.network.note(f"{name} begins {key}")
        if self.workers[key]:
            self.clashes.append(f"{name} begins {key} while {self.workers[key][0]} works on it")
            self.clashed.set()
        self.workers[key].append(name)
        try:
            await trio.sleep_forever()
        finally:
            self.workers[key].remove(name)

    async def watch(self, seconds):
        """Advance time, and fail as soon as two members work on the same key."""
        with trio.move_on_after(seconds):
            await self.clashed.wait()
        assert not self.clashes


@pytest.fixture
def distributor():
    return CAREFUL


@pytest.fixture
async def ledger(gossip_network, distributor, nursery):
    """Start three members with distributors, and wait until every key has a worker."""
    ledger = Ledger(gossip_network, distributor)
    async with gossip_network.clusters("a", "b", "c") as clusters:
        for cluster in clusters:
            nursery.start_soon(ledger.follow, cluster)
        await gossip_network.run_for(90)
        yield ledger


async def test_every_key_has_a_worker(gossip_network, ledger):
    assert all(len(names) == 1 for names in ledger.workers.values())
    await gossip_network.crash("c")
    await gossip_network.run_for(120)
    assert all(names in (["a"], ["b"]) for names in ledger.workers.values())


async def test_in_a_partition_no_key_has_two_workers(gossip_network, ledger):
    with gossip_network.partitioned({"a"}, {"b", "c"}):
        await gossip_network.run_for(120)
        assert all(len(names) <= 1 for names in ledger.workers.values())


async def test_a_short_outage_gives_no_key_to_two_members(gossip_network, ledger):
    with gossip_network.partitioned({"a"}, {"b", "c"}):
        await ledger.watch(4.4)
    await ledger.watch(120)
    assert all(len(names) == 1 for names in ledger.workers.values())


async def test_nothing_gives_a_key_to_two_members(gossip_network, distributor):
    ledger = Ledger(gossip_network, distributor)

    async def main(name):
        async with open_member(name, join=["a", "b", "c"]) as cluster:
            await ledger.follow(cluster)

    async with gossip_network.programs(main, "a", "b", "c"):
        await ledger.watch(90)
        # Constant faults would keep every new owner waiting, and idle keys cannot clash.
        for _ in range(4):
            async with gossip_network.random_faults("crash", "partition", "lossy"):
                await ledger.watch(60)
            await ledger.watch(90)
            assert all(len(names) == 1 for names in ledger.workers.values())


async def test_a_member_that_sleeps_too_long_still_gives_its_keys_to_two(gossip_network, ledger):
    with gossip_network.pause("a"), pytest.raises(AssertionError, match="while a works on it"):
        await ledger.watch(120)
