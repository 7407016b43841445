"""Members without a once-only job's tag learn how it has ended, whatever becomes of its runner."""

from contextlib import asynccontextmanager, suppress

import pytest
import trio

from trio_gossip import ClusterStoppedError, JobFailedError

pytestmark = pytest.mark.long

SCHEMA = b"7" * 20_000  # too large for gossip
WAITERS = ("a", "b", "w")


class Migration:
    """A job for the member "runner", which cannot reach the member "w" from the end of the run."""

    def __init__(self, network):
        self.network = network
        self.is_broken = False
        self.is_cut = True
        self.results = {}

    async def run(self, member):
        await trio.sleep(1)
        member.shared.set("schema", SCHEMA)
        if self.is_cut:
            await member.confirm()
            self.network.cut("runner", "w")
        if self.is_broken:
            raise ConnectionError

    async def call(self, member):
        with suppress(ClusterStoppedError):
            try:
                await member.run_once("job", self.run, member, tag="role=migrator", attempts=1)
            except JobFailedError:
                self.results[member.local.name] = "failed"
            else:
                self.results[member.local.name] = member.shared.get("schema")

    async def wait_for(self, *names):
        with trio.fail_after(30):
            while not self.results.keys() >= set(names):
                await trio.sleep(0.005)


@asynccontextmanager
async def migrating(network):
    migration = Migration(network)
    async with network.clusters("runner", *WAITERS) as members, trio.open_nursery() as nursery:
        members[0].update_tags({"role": "migrator"})
        for member in members:
            nursery.start_soon(migration.call, member)
        yield migration
        nursery.cancel_scope.cancel()


async def crash(network):
    await network.crash("runner")


async def lose_power(network):
    network.isolate("runner")
    await network.crash("runner")


async def restart_unnoticed(network):
    with network.isolate("runner"):
        await network.crash("runner")
    network.heal()
    await network.restart("runner")


async def crash_with_a_witness(network):
    network.cut("a", "w")
    network.cut("b", "w").end_after(0.5)
    await network.crash("runner")
    await trio.sleep(0.1)
    await network.crash("a")


@pytest.mark.parametrize("end", [crash, lose_power, restart_unnoticed, crash_with_a_witness])
@pytest.mark.parametrize(
    ("is_broken", "result"), [(False, SCHEMA), (True, "failed")], ids=["success", "given up"]
)
async def test_a_call_ends_although_the_runner_has_not_told_it(
    gossip_network, end, is_broken, result
):
    async with migrating(gossip_network) as migration:
        migration.is_broken = is_broken
        await migration.wait_for("a", "b")
        assert "w" not in migration.results
        await end(gossip_network)
        await migration.wait_for("w")
        assert migration.results["w"] == result


async def test_a_call_that_is_told_by_another_member_fetches_the_writes_first(gossip_network):
    """The runner may have taken "w" for failed, and ended before anybody heard of that."""
    async with migrating(gossip_network) as migration:
        waiter = gossip_network.cluster_of("w")
        await migration.wait_for("a", "b")
        asked = waiter.statistics().engine.counters.get("state_status_asked", 0)
        await crash(gossip_network)
        await migration.wait_for("w")
        assert waiter.statistics().engine.counters["state_status_asked"] > asked


async def test_an_ordinary_run_needs_no_reminder(gossip_network):
    def count_messages():
        members = map(gossip_network.cluster_of, WAITERS)
        return [member.statistics().engine.counters["job_message"] for member in members]

    async with migrating(gossip_network) as migration:
        migration.is_cut = False
        await migration.wait_for("runner", *WAITERS)
        await trio.sleep(0.1)
        before = count_messages()
        await trio.sleep(5)
        assert count_messages() == before
        assert set(migration.results.values()) == {SCHEMA}
