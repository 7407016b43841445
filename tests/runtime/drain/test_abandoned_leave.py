"""A member whose join has called its leave off works as if it had never begun to leave."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.drivers import driver_of
from tests.runtime.jobs.probes import Probe, status

DRAIN_SECONDS = 0.2

REPAIR_SECONDS = 1.5
"""Virtual seconds in which a replica makes the repair with which it starts."""


@pytest.fixture
async def member(gossip_network):
    async with gossip_network.clusters("a", drain_timeout=DRAIN_SECONDS) as (member,):
        yield member


async def begin_to_leave(member):
    with trio.move_on_after(DRAIN_SECONDS / 4):
        await member.leave()
    assert not member.is_ready


async def test_a_run_goes_on_and_its_later_error_is_no_interruption(member):
    work = Probe(seconds=2 * DRAIN_SECONDS)
    raised = trio.Event()

    async def report():
        await work()
        raised.set()
        raise ConnectionError

    member.add_every("job", 1, report)
    await work.begun.wait()
    await begin_to_leave(member)
    await member.join([])
    with trio.fail_after(1):
        await raised.wait()
    await wait_all_tasks_blocked()
    assert (work.cancelled, status(member).last_outcome) == (0, "raised")
    assert member.is_ready


async def test_calls_are_accepted_again(gossip_network):
    async def echo(question):
        return question.payload

    async with gossip_network.clusters("a", "b") as (a, b):
        a.answers("echo")(echo)
        await driver_of(a).features.draining.drain()
        await a.join([])
        assert await b.ask("a", "echo", b"hello") == b"hello"


async def test_a_replica_is_repaired_again_and_handed_over_by_the_next_leave(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        ours, theirs = set(), set()
        for member, state in ((a, ours), (b, theirs)):
            await member.replicate(
                "bytes", snapshot=lambda state=state: bytes(sorted(state)), merge=state.update
            )
        await gossip_network.run_for(REPAIR_SECONDS)
        await driver_of(a).features.draining.drain()
        theirs.add(1)
        await a.join([])
        await gossip_network.run_for(REPAIR_SECONDS)
        assert ours == {1}
        ours.add(2)
        await a.leave()
        assert theirs == {1, 2}
