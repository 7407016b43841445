"""With default settings, a job runs on one side of a partition, and ordinary life stops none."""

from contextlib import asynccontextmanager

import pytest
import trio

from trio_gossip import MemberState

pytestmark = pytest.mark.long


class Runs:
    """A singleton's function, which records who runs it and whether two ever did at once."""

    def __init__(self):
        self.active, self.starts, self.have_overlapped = set(), 0, False

    async def __call__(self, name):
        self.have_overlapped |= bool(self.active)
        self.starts += 1
        self.active.add(name)
        try:
            await trio.sleep_forever()
        finally:
            self.active.remove(name)

    def add_to(self, *members, **options):
        for member in members:
            member.add_singleton("job", self, member.local.name, **options)


@asynccontextmanager
async def running(network, names, **options):
    """Yield the runs of a singleton, its runner and the other members."""
    runs = Runs()
    async with network.clusters(*names) as members:
        runs.add_to(*members, **options)
        await network.run_for(15)
        (runner,) = runs.active
        yield runs, runner, [name for name in names if name != runner]


@pytest.mark.parametrize(("hosts", "companions"), [(3, 0), (12, 1)])
async def test_the_small_side_stops_before_the_large_one_starts(gossip_network, hosts, companions):
    names = [f"m{number}" for number in range(hosts)]
    async with running(gossip_network, names) as (runs, runner, others):
        large = others[companions:]
        gossip_network.partition([runner, *others[:companions]], large)
        await gossip_network.run_for(15)
        (successor,) = runs.active
        assert successor in large
        assert not runs.have_overlapped


async def test_a_short_outage_does_not_stop_a_job(gossip_network):
    async with running(gossip_network, "abc") as (runs, runner, _):
        starts = runs.starts
        with gossip_network.isolate(runner):
            await gossip_network.run_for(2)
        await gossip_network.run_for(15)
        assert (runs.active, runs.starts) == ({runner}, starts)


async def test_a_job_with_a_majority_of_one_runs_on_both_sides(gossip_network):
    async with running(gossip_network, "abc", majority_of=1) as (runs, runner, _):
        gossip_network.isolate(runner)
        await gossip_network.run_for(15)
        assert runner in runs.active
        assert len(runs.active) == 2


async def test_the_only_survivor_of_crashes_does_not_wait(gossip_network):
    async with running(gossip_network, "abc") as (runs, runner, (other, survivor)):
        await gossip_network.crash(runner)
        await gossip_network.crash(other)
        await gossip_network.run_for(15)
        assert runs.active == {survivor}


async def test_a_wait_ends_with_the_split_although_its_hosts_were_replaced(gossip_network):
    runs = Runs()
    async with gossip_network.clusters(*"abc") as (a, b, c):
        runs.add_to(a, b, c)
        await gossip_network.run_for(15)
        split = gossip_network.isolate("c")
        await gossip_network.run_for(40)
        async with gossip_network.cluster("d", join="a") as d:
            await a.leave()
            await b.leave()
            await gossip_network.run_for(15)
            assert not runs.active
            split.end()
            await d.join(["c"])
            await gossip_network.run_for(5)
            assert runs.active == {"c"}


async def test_killed_pods_do_not_count_although_their_addresses_vanish(gossip_network):
    names = [f"m{number}" for number in range(20)]
    async with running(gossip_network, names) as (runs, runner, others):
        survivors, killed = others[:2], [runner, *others[2:]]
        for name in killed:
            await gossip_network.crash(name)
        await gossip_network.run_for(0.2)
        for name in killed:
            gossip_network.isolate(name)
        await gossip_network.run_for(60)
        (successor,) = runs.active
        assert successor in survivors


async def wait_until_suspected(member, names):
    with trio.fail_after(10):
        while any(member.member(name).state is MemberState.ALIVE for name in names):
            await trio.sleep(0.05)


@pytest.mark.parametrize("delay", [2.5, 10], ids=["before the wait", "during the wait"])
async def test_a_newcomer_on_the_small_side_runs_no_job(gossip_network, delay):
    migrations = []

    async def migrate():
        migrations.append(trio.current_time())

    async with (
        running(gossip_network, "ab") as (runs, _, _),
        gossip_network.cluster("new") as new,
    ):
        gossip_network.partition(["a"], ["b", "new"])  # "a" wins the tie
        await wait_until_suspected(gossip_network.cluster_of("b"), ["a"])
        await gossip_network.run_for(delay)
        await new.join(["b"])
        assert new.member("a") is None
        with trio.move_on_after(1):  # it comes first, as the singleton's rival would hold it up too
            await new.run_once("migration", migrate)
        runs.add_to(new)
        await gossip_network.run_for(20)
        assert migrations == []
        assert runs.active == {"a"}
        assert not runs.have_overlapped


async def test_a_newcomer_stops_no_job_while_a_host_without_jobs_is_silent(gossip_network):
    """The host "a" wins the tie, and "new" ranks above the runner but cannot start."""
    runs = Runs()
    async with gossip_network.clusters("a", "older") as (_, old):
        runs.add_to(old)
        await gossip_network.run_for(15)
        gossip_network.isolate("a")
        await wait_until_suspected(old, ["a"])
        async with gossip_network.cluster("new") as new:
            await new.join(["older"])
            assert [each.name for each in new.owners("job", 3) if each.name != "a"] == [
                "new",
                "older",
            ]
            runs.add_to(new)
            await gossip_network.run_for(20)
            assert (runs.active, runs.starts) == ({"older"}, 1)
