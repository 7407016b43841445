"""The writes of a once-only job, when a member is cut off as the function ends."""

import pytest
import trio

pytestmark = pytest.mark.long

WARNING = "'job' has succeeded, but not all waiting members have confirmed its writes"


async def call_on_all(members, function):
    """Run a job that ends with a write, and return what each call has found on its return."""
    found = []

    async def migrate(member):
        await function(member)
        member.shared.set("schema", b"7")

    async def call(member):
        await member.run_once("job", migrate, member)
        found.append(member.shared.get("schema"))

    async with trio.open_nursery() as nursery:
        for member in members:
            nursery.start_soon(call, member)
    await trio.sleep(3)  # for the end of the runner's flush
    return found


@pytest.mark.parametrize(("settings", "outage"), [({}, 3.5), ({"quorum": "a b c"}, 4.0)])
async def test_a_runner_that_is_cut_off_briefly_delivers_its_writes_first(
    gossip_network, caplog, settings, outage
):
    async def cut_off(runner):
        gossip_network.isolate(runner).end_after(outage)
        await trio.sleep(0.2)

    async with gossip_network.clusters(*"abc", **settings) as members:
        gossip_network.set_faults(latency=(0.001, 0.004))
        assert await call_on_all(members, cut_off) == [b"7"] * 3
    assert WARNING not in caplog.text


@pytest.mark.parametrize("rank", [0, 1, 2], ids=["the runner", "a waiter", "the last waiter"])
async def test_the_runner_warns_if_a_waiting_member_has_not_confirmed_the_writes(
    gossip_network, caplog, rank
):
    runners = []

    async def cut_off(runner):
        runners.append(runner)
        if len(runners) == 1:
            gossip_network.isolate(runner.owners("job", 3)[rank].name).end_after(6)
        await trio.sleep(0.2)

    async with gossip_network.clusters(*"abc") as members:
        await call_on_all(members, cut_off)
        assert runners[0].statistics().engine.counters["job_flush_timeout"] == 1
    assert WARNING in caplog.text
    assert "next runner" not in caplog.text


async def test_members_that_call_while_the_runner_is_cut_off_get_its_writes(gossip_network):
    found = []

    async def call(member):
        await member.run_once("job", migrate, member)
        found.append(member.shared.get("schema"))

    async def migrate(runner):
        gossip_network.isolate(runner).end_after(3.5)
        for member in others:
            nursery.start_soon(call, member)
        await trio.sleep(0.2)
        runner.shared.set("schema", b"7")

    async with gossip_network.clusters(*"abc", quorum="a b c") as (first, *others):
        gossip_network.set_faults(latency=(0.001, 0.004))
        await gossip_network.run_for(10)
        async with trio.open_nursery() as nursery:
            await call(first)
    assert found == [b"7"] * 3
