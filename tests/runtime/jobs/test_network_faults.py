"""Where jobs run after a fault of the network, and what a once-only job says during one."""

from contextlib import suppress
from functools import partial

import pytest
import trio

from tests.runtime.jobs.migration import Migration
from trio_gossip import JoinError
from trio_gossip.services._jobs import service

pytestmark = pytest.mark.long


def warnings_in(caplog):
    return [text for text in caplog.messages if "starts although" in text]


@pytest.mark.parametrize("is_slow", [False, True])
async def test_a_job_moves_once_during_a_fault_and_then_returns(
    gossip_network, monkeypatch, is_slow
):
    monkeypatch.setattr(service, "ROUTE_SECONDS", 15)
    monkeypatch.setattr(service, "RECHECK_SECONDS", 5)
    fault = partial(gossip_network.slow, 0.9) if is_slow else gossip_network.cut
    runners = []

    async def consume(member):
        runners.append(member)
        await trio.sleep_forever()

    async with gossip_network.clusters(*"abcd") as members:
        ranked = [gossip_network.cluster_of(each.name) for each in members[0].owners("job", 4)]
        owner, second, third, fourth = ranked
        for member in members:
            member.add_singleton("job", consume, member)
        await trio.sleep(10)
        with fault(source=owner, target=third), fault(source=owner, target=fourth):
            owner.add_singleton("other", trio.sleep_forever)  # so that it has something to send
            await trio.sleep(2 * service.ROUTE_SECONDS + service.RECHECK_SECONDS)
            assert runners == [owner, second]
        await trio.sleep(service.ROUTE_SECONDS + service.RECHECK_SECONDS + 5)
        assert runners == [owner, second, owner]
        sent = owner.statistics().engine.counters["job_message"]
        await trio.sleep(2 * service.ROUTE_SECONDS + 5)
        assert owner.statistics().engine.counters["job_message"] == sent


async def test_a_once_only_job_warns_if_its_last_runner_was_lost(
    gossip_network, three, nursery, caplog
):
    migration = Migration(nursery, seconds=100)
    migration.offer(*three, majority_of=1)
    await trio.sleep(5)
    with gossip_network.isolate(three[0]):
        await trio.sleep(25)
    assert migration.most == 2
    (text,) = warnings_in(caplog)
    assert "'job' starts although an earlier run may still go on" in text


async def test_a_once_only_job_does_not_warn_after_runs_that_have_ended(three, nursery, caplog):
    migration = Migration(nursery, seconds=100, broken=three[1:2])
    async with trio.open_nursery() as first:
        first.start_soon(three[0].run_once, "job", migration.run, three[0])
        await trio.sleep(5)
        migration.seconds = 1
        migration.offer(*three[1:])
        first.cancel_scope.cancel()
    await trio.sleep(10)
    assert (migration.begun, warnings_in(caplog)) == (three, [])


@pytest.mark.parametrize(("seeds", "count"), [(["nowhere"], 1), (["nowhere", "b"], 0), (["a"], 0)])
async def test_a_once_only_job_warns_if_no_seed_has_responded(gossip_network, caplog, seeds, count):
    async with gossip_network.clusters("a") as (a,), gossip_network.clusters("b"):
        with suppress(JoinError):
            await a.join(seeds)
        await a.run_once("job", trio.sleep, 1)
    found = warnings_in(caplog)
    assert ["no seed has responded: nowhere" in text for text in found] == [True] * count
