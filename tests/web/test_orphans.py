"""The live page is told of a singleton job that has gone with its last member, and of no other."""

import pytest
import trio

from tests.web.test_work import get
from trio_gossip.services._jobs.orphans import ORPHANS_MAX, PARTING_SECONDS, Orphans
from trio_gossip.services._jobs.record import JobRecord

UNFINISHED = JobRecord(token=1)


async def orphans_of(cluster):
    return [(job["key"], job["last_member"]) for job in (await get(cluster, "/jobs"))["orphans"]]


def test_only_a_withdrawal_shortly_before_its_members_end_makes_an_orphan():
    now = 1000.0
    orphans = Orphans(lambda: int(now * 1e6), lambda _: UNFINISHED)
    orphans.note_last_deletion(b"removed", "a", is_gone=False)
    now += PARTING_SECONDS
    for name, member in [(b"parting", "a"), (b"moved", "a"), (b"other", "b")]:
        orphans.note_last_deletion(name, member, is_gone=False)
    orphans.note_offer(b"moved")
    assert not orphans.held
    orphans.note_end("a")
    assert list(orphans.held) == [b"parting"]


def test_the_oldest_orphan_makes_room():
    orphans = Orphans(lambda: 0, lambda _: UNFINISHED)
    for number in range(ORPHANS_MAX + 1):
        orphans.note_last_deletion(b"%d" % number, "a", is_gone=True)
    assert len(orphans.held) == ORPHANS_MAX
    assert b"0" not in orphans.held


@pytest.mark.long
async def test_finished_jobs_displace_no_orphan(gossip_network, monkeypatch):
    monkeypatch.setattr("trio_gossip.services._jobs.orphans.ORPHANS_MAX", 2)
    async with gossip_network.clusters("a", "worker", "script") as (a, worker, script):
        worker.add_singleton("lost", trio.sleep_forever)
        await gossip_network.run_for(10)
        await worker.leave()
        for key in ["first", "second", "third"]:
            await script.run_once(key, trio.lowlevel.checkpoint)
        await script.leave()
        await gossip_network.run_for(5)
        assert await orphans_of(a) == [("lost", "worker")]


@pytest.mark.long
@pytest.mark.parametrize("end", ["crash", "leave"])
async def test_an_orphan_is_listed_until_it_is_offered_forgotten_or_old(gossip_network, end):
    async with gossip_network.clusters("a", "b", "worker", gone_time=90) as (a, b, worker):
        keys = ["forgotten", "offered", "old"]
        for key in keys:
            worker.add_singleton(key, trio.sleep_forever)
        await gossip_network.run_for(10)
        await (gossip_network.crash("worker") if end == "crash" else worker.leave())
        await gossip_network.run_for(40)
        await a.forget("worker")
        assert sorted(await orphans_of(a)) == [(key, "worker") for key in keys]

        await b.forget_job("forgotten")
        handle = b.add_singleton("offered", trio.sleep_forever)
        await gossip_network.run_for(10)
        handle.remove()
        await gossip_network.run_for(1)
        assert await orphans_of(a) == await orphans_of(b) == [("old", "worker")]
        await gossip_network.run_for(90)
        assert await orphans_of(a) == []


@pytest.mark.long
async def test_removed_finished_periodic_and_moved_jobs_are_no_orphans(gossip_network):
    async with gossip_network.clusters("a", "old", "new") as (a, old, new):
        removed = old.add_singleton("removed", trio.sleep_forever)
        old.add_singleton("returned", trio.lowlevel.checkpoint)
        old.add_cron("yearly", "@yearly", trio.lowlevel.checkpoint)
        old.add_singleton("moved", trio.sleep_forever)
        await old.run_once("once", trio.lowlevel.checkpoint)
        await gossip_network.run_for(10)
        removed.remove()
        new.add_singleton("moved", trio.sleep_forever)
        await gossip_network.run_for(PARTING_SECONDS + 1)
        assert await orphans_of(a) == []
        await old.leave()
        await gossip_network.run_for(5)
        assert await orphans_of(a) == []
