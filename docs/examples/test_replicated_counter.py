import trio
from replicated_counter import PUSH_PULL_SECONDS, Counter

from trio_gossip import open_member


class Counters(dict):
    """The counter of each process, by name. Each process counts its own start."""

    async def main(self, name):
        async with open_member(name, join=["a", "b"]) as cluster:
            self[name] = Counter(cluster)
            self[name].increment()
            await self[name].run()

    async def totals_after(self, seconds):
        await trio.sleep(seconds)
        return {name: counter.total for name, counter in self.items()}


async def test_a_broadcast_spreads_an_increment(gossip_network):
    counters = Counters()
    async with gossip_network.programs(counters.main, "a", "b"):
        assert await counters.totals_after(5) == {"a": 2, "b": 2}
        counters["a"].increment()
        assert await counters.totals_after(1) == {"a": 3, "b": 3}


async def test_a_newcomer_gets_the_earlier_counts(gossip_network):
    counters = Counters()
    async with gossip_network.programs(counters.main, "a", "b"):
        await trio.sleep(10)  # the broadcasts are over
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
            counters["a"].increment()
            counters["b"].increment()
            await b.wait_member("a", state="failed")
            assert await counters.totals_after(10) == {"a": 4, "b": 4, "c": 4}
        await gossip_network.wait_agreed()
        assert await counters.totals_after(1) == {"a": 5, "b": 5, "c": 5}


async def test_the_timer_repairs_what_was_never_broadcast(gossip_network):
    counters = Counters()
    async with gossip_network.programs(counters.main, "a", "b"):
        await trio.sleep(10)
        for _ in range(500):  # more than broadcast_burst
            counters["a"].increment()
        assert (await counters.totals_after(1))["b"] < 502
        assert await counters.totals_after(PUSH_PULL_SECONDS) == {"a": 502, "b": 502}


async def test_a_newcomer_that_registers_its_handler_late_catches_up(gossip_network):
    counters = Counters()
    async with gossip_network.programs(counters.main, "a", "b"):
        await trio.sleep(10)
        async with gossip_network.cluster("c", join="a") as c:
            await trio.sleep(12)  # the calls of a and b fail
            counters["c"] = Counter(c)
            gossip_network.start_soon("c", counters["c"].run)
            assert await counters.totals_after(1) == {"a": 2, "b": 2, "c": 2}
