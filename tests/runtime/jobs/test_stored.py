"""Job records in a store: what a cluster remembers after all its members have stopped."""

from contextlib import suppress
from datetime import datetime

import pytest
import trio

import trio_gossip
from tests.runtime.jobs.counting import counted
from trio_gossip import LocalProtocolError, current_job
from trio_gossip.services._jobs import archive

STORE = {"store": "gossip.db"}


async def offer(method, *args, **options):
    with suppress(LocalProtocolError):
        await method(*args, **options)


@pytest.mark.long
@pytest.mark.parametrize(("options", "runs"), [(STORE, 1), ({}, 2)])
async def test_a_success_survives_a_crash_right_after_the_call(gossip_network, options, runs):
    begun = []

    async def migrate():
        begun.append(current_job().token)

    async with gossip_network.clusters("a", **options) as (a,):
        await a.run_once("job", migrate)
        a = await gossip_network.restart("a")
        await a.run_once("job", migrate)
    assert len(begun) == runs


@pytest.mark.long
async def test_a_member_without_a_store_learns_the_records_of_a_file(gossip_network):
    begun = []

    async def migrate():
        begun.append(None)

    async with gossip_network.clusters("a", **STORE) as (a,):
        await a.run_once("job", migrate)
        await gossip_network.restart("a")
        async with gossip_network.clusters("b") as (b,):
            await b.join(["a"])
            await b.run_once("job", migrate)
    assert len(begun) == 1


@pytest.mark.long
@pytest.mark.parametrize(("catch_up", "late"), [(None, []), (3600, []), (3 * 3600, [0])])
async def test_a_period_of_an_outage_runs_late_or_is_counted(
    gossip_network, nursery, caplog, catch_up, late
):
    periods = []

    async def report():
        periods.append(current_job().period)

    def start(member):
        nursery.start_soon(
            lambda: offer(member.run_cron, "job", "0 3 * * *", report, catch_up=catch_up)
        )

    gossip_network.set_date(datetime.fromisoformat("2030-01-01 02:00Z"))
    due = gossip_network.date.timestamp() + 3600
    async with gossip_network.clusters("a", **STORE) as (a,):
        start(a)
        await gossip_network.run_for(2)
        await gossip_network.crash("a")
        gossip_network.set_date(datetime.fromisoformat("2030-01-01 05:00Z"))
        start(a := await gossip_network.restart("a"))
        await gossip_network.run_for(2)
        assert [period - due for period in periods] == late
        assert counted("job_missed", a) == (not late)
        assert ("missed the period of 2030-01-01 03:00:00" in caplog.text) == (not late)


@pytest.mark.long
@pytest.mark.parametrize("stop", ["crash", "terminate"])
@pytest.mark.parametrize(("back_at", "runs"), [("03:00:04", 1), ("03:04:50", 1), ("03:05:01", 0)])
async def test_a_period_of_a_short_restart_runs_once(gossip_network, stop, back_at, runs):
    periods = []

    async def report():
        periods.append(current_job().period)

    gossip_network.set_date(datetime.fromisoformat("2030-01-01 02:59Z"))
    due = gossip_network.date.timestamp() + 60
    async with gossip_network.clusters("a", **STORE) as (a,):
        a.add_cron("job", "0 3 * * *", report)
        await gossip_network.run_for(2)
        await getattr(gossip_network, stop)("a")
        gossip_network.set_date(datetime.fromisoformat(f"2030-01-01 {back_at}Z"))
        for missed in (1 - runs, 0):  # a further restart repeats neither the run nor the report
            a = await gossip_network.restart("a")
            a.add_cron("job", "0 3 * * *", report)
            await gossip_network.run_for(2)
            assert periods == [due] * runs
            assert counted("job_missed", a) == missed


@pytest.mark.long
@pytest.mark.parametrize("again", [False, True])
async def test_a_period_that_a_crash_interrupts_is_repeated_only_with_again(
    gossip_network, nursery, again
):
    periods, begun = [], trio.Event()

    async def report():
        periods.append(current_job().period)
        begun.set()
        await trio.sleep(1)

    def start(member):
        options = {"again": again, "catch_up": 15}
        nursery.start_soon(lambda: offer(member.run_every, "job", 20, report, **options))

    async with gossip_network.clusters("a", **STORE) as (a,):
        start(a)
        await begun.wait()
        start(await gossip_network.restart("a"))
        await gossip_network.run_for(5)
    assert periods == periods[:1] * (1 + again)


async def test_tokens_rise_across_a_restart_with_a_clock_that_went_back(gossip_network):
    async def read_token():
        return current_job().token

    async with gossip_network.clusters("a", **STORE) as (a,):
        first = await a.run_while_owner("job", read_token)
        await gossip_network.run_for(1)
        await gossip_network.crash("a")
        gossip_network.set_date(datetime.fromisoformat("2001-01-01"))
        a = await gossip_network.restart("a")
        assert await a.run_while_owner("job", read_token) > first


@pytest.mark.long
async def test_a_forgotten_record_leaves_the_file(gossip_network, monkeypatch):
    async def migrate():
        pass

    async with gossip_network.clusters("a", **STORE) as (a,):
        with monkeypatch.context() as patch:
            patch.setattr(archive, "SPARE_RECORDS_MAX", 2)
            for key in "xyz":
                await a.run_once(key, migrate)
            await gossip_network.run_for(1)
        a = await gossip_network.restart("a")
        assert [job.key for job in a.jobs()] == ["y", "z"]


@pytest.mark.long
async def test_members_that_share_a_real_file_merge_their_records(tmp_path):
    begun = []

    async def migrate(key):
        begun.append(key)

    def member():
        options = {"bind": "127.0.0.1:0", "store": tmp_path / "gossip.db"}
        return trio_gossip.open_member(**options)

    async with member() as one, member() as other:
        await one.run_once("größe", migrate, "one")
        await other.run_once("k" * 300, migrate, "other")
    async with member() as third:
        for key in ("größe", "k" * 300):
            await third.run_once(key, migrate, "third")
    assert begun == ["one", "other"]


@pytest.mark.long
@pytest.mark.parametrize("options", [STORE, {}])
async def test_only_the_last_member_without_a_store_warns(gossip_network, caplog, options):
    async def migrate():
        pass

    async with gossip_network.clusters("a", **options) as (a,):
        async with gossip_network.clusters("b", **options) as (b,):
            await b.join(["a"])
            await b.run_once("job", migrate)
            await b.leave()
        assert "would run again" not in caplog.text
        await a.leave()
    assert caplog.text.count("would run again (jobs: 1)") == (not options)
