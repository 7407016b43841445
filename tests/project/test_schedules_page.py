"""What the manual says about the tags of scheduled jobs is true."""

from datetime import datetime
from functools import partial

import pytest
import trio

from trio_gossip import open_member

pytestmark = pytest.mark.long

NAMES = ("a", "b")


@pytest.mark.parametrize(
    ("old_tag", "new_tag", "adders", "count"),
    [
        (None, "worker", NAMES, 2),
        ("worker", "jobs", NAMES, 2),
        (None, None, ["b"], 1),
        ("worker", "worker", NAMES, 1),
    ],
    ids=["gets a tag", "another tag", "other members add it", "other members have the tag"],
)
async def test_a_job_that_moves_is_repeated_only_if_its_tag_changes(
    gossip_network, old_tag, new_tag, adders, count
):
    runs = []

    async def migrate():
        runs.append(gossip_network.now)

    async def program(tag, adders, worker, name):
        tags = {"worker": "1", "jobs": "1"} if name == worker else {}
        async with open_member(name, join=NAMES, tags=tags) as cluster:
            if name in adders:
                await cluster.run_once("migration-7", migrate, tag=tag)
            await trio.sleep_forever()

    async with gossip_network.programs(partial(program, old_tag, ["a"], "a"), *NAMES):
        await gossip_network.run_for(10)
        assert len(runs) == 1
        for name in NAMES:
            await gossip_network.terminate(name)
            await gossip_network.restart(name, program=partial(program, new_tag, adders, "b"))
            await gossip_network.run_for(10)
    assert len(runs) == count


@pytest.mark.parametrize(("catch_up", "hours"), [(None, [3, 8]), (3600, [3])])
async def test_catch_up_limits_the_delay_when_the_tagged_members_return(
    gossip_network, catch_up, hours
):
    runs = []

    async def reindex():
        runs.append(gossip_network.date.hour)

    async def program(name):
        async with open_member(name, join=NAMES, tags={"role": name}) as cluster:
            cluster.add_cron("reindex", "0 3 * * *", reindex, tag="role=b", catch_up=catch_up)
            await trio.sleep_forever()

    gossip_network.set_date(datetime.fromisoformat("2030-01-04 02:59:30Z"))
    async with gossip_network.programs(program, *NAMES):
        await gossip_network.run_for(60)
        await gossip_network.terminate("b")
        gossip_network.set_date(datetime.fromisoformat("2030-01-05 08:00Z"))
        await gossip_network.run_for(60)
        await gossip_network.restart("b")
        await gossip_network.run_for(20)
    assert runs == hours
