import trio
from replicated_counter import Counter

from trio_gossip import open_member


class Counters(dict):
    """The counter of each process, by name. Each process counts its own start."""

    def __init__(self):
        self.replicas = {}

    async def main(self, name):
        async with open_member(name, join=["a", "b"]) as cluster:
            await self.replicate(name, cluster)
            self.increment(name)
            await trio.sleep_forever()

    async def replicate(self, name, cluster):
        self[name] = Counter()
        self.replicas[name] = await cluster.replicate(
            "starts", snapshot=self[name].snapshot, merge=self[name].merge
        )

    def increment(self, name):
        self.replicas[name].publish(self[name].increment())

    async def totals_after(self, seconds):
        await trio.sleep(seconds)
        return {name: counter.total for name, counter in self.items()}


async def test_a_delta_spreads_an_increment(gossip_network):
    counters = Counters()
    async with gossip_network.programs(counters.main, "a", "b"):
        assert await counters.totals_after(5) == {"a": 2, "b": 2}
        counters.increment("a")
        assert await counters.totals_after(1) == {"a": 3, "b": 3}


async def test_a_newcomer_gets_the_earlier_counts(gossip_network):
    counters = Counters()
    async with gossip_network.programs(counters.main, "a", "b"):
        await trio.sleep(10)
        async with gossip_network.programs(counters.main, "c"):
            assert await counters.totals_after(1) == {"a": 3, "b": 3, "c": 3}


async def test_a_restart_loses_neither_old_nor_new_increments(gossip_network):
    counters = Counters()
    async with gossip_network.programs(counters.main, "a", "b"):
        await trio.sleep(10)
        await gossip_network.restart("a")
        assert await counters.totals_after(5) == {"a": 3, "b": 3}


async def test_both_sides_of_a_partition_count_and_then_merge(gossip_network):
    counters = Counters()
    async with gossip_network.programs(counters.main, "a", "b", "c") as (_, b, _):
        await trio.sleep(10)
        with gossip_network.partitioned({"a"}, {"b", "c"}):
            counters.increment("a")
            counters.increment("b")
            await b.wait_member("a", state="failed")
            assert await counters.totals_after(10) == {"a": 4, "b": 4, "c": 4}
        await gossip_network.wait_agreed()
        assert await counters.totals_after(5) == {"a": 5, "b": 5, "c": 5}


async def test_the_timer_repairs_what_was_never_published(gossip_network):
    counters = Counters()
    async with gossip_network.programs(counters.main, "a", "b"):
        await trio.sleep(10)
        counters["a"].increment()
        assert await counters.totals_after(1) == {"a": 3, "b": 2}
        assert await counters.totals_after(45) == {"a": 3, "b": 3}


async def test_a_newcomer_that_replicates_late_catches_up(gossip_network):
    counters = Counters()
    async with gossip_network.programs(counters.main, "a", "b"):
        await trio.sleep(10)
        async with gossip_network.cluster("c", join="a") as c:
            await trio.sleep(12)
            await counters.replicate("c", c)
            assert counters["c"].total == 2


async def test_a_burst_survives_a_rolling_restart(gossip_network):
    counters = Counters()
    async with gossip_network.programs(counters.main, "a", "b"):
        await trio.sleep(10)
        for _ in range(500):
            counters.increment("a")
        for name in ("a", "b"):
            await gossip_network.terminate(name)
            await gossip_network.restart(name)
        assert await counters.totals_after(5) == {"a": 504, "b": 504}
