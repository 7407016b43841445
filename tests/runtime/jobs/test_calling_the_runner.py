"""A job and ``ask_owner`` rank the members alike, with the exceptions in the guide to jobs."""

import pytest
import trio

pytestmark = pytest.mark.long

SETTLE_SECONDS = 10
"""Virtual seconds that outlast a new job's wait for its owner, and a handover."""


def answer(*members):
    """Make each member respond with its name."""
    for member in members:

        @member.answers("who")
        async def who(_, name=member.local.name):
            return name.encode()


def offer(member, running, key="job", **options):
    """Add a job that is in ``running``, as its key and its member, while it runs."""

    async def work():
        running.add((key, member))
        try:
            await trio.sleep_forever()
        finally:
            running.remove((key, member))

    return member.add_singleton(key, work, **options)


async def called(network, caller, key="job", tag=None):
    """Return the member that ``ask_owner`` reaches."""
    name = await caller.ask_owner(key, "who", tag=tag, timeout=5)
    return network.cluster_of(name.decode())


@pytest.mark.parametrize(("tag", "asked"), [(None, None), ("role=host", {"role": "host"})])
async def test_calls_reach_the_runner_at_every_rank(gossip_network, tag, asked):
    keys = [f"shard-{number}" for number in range(12)]
    running = set()
    tags = {"role": "host"}
    async with (
        gossip_network.clusters(*"abc", tags=tags) as hosts,
        gossip_network.clusters("web") as (web,),
    ):
        await web.join([hosts[0].local.address])
        for member in (*hosts, web):
            answer(member)
            for key in keys:
                offer(member, running, key, tag=tag)

        for host in hosts:
            await gossip_network.run_for(SETTLE_SECONDS)
            assert host in {member for _, member in running}
            for caller in (host, web):
                reached = {(key, await called(gossip_network, caller, key, asked)) for key in keys}
                assert reached == running
            await host.leave()


@pytest.mark.parametrize("sticky", [False, True])
async def test_calls_go_to_the_owner_wherever_the_job_runs(gossip_network, three, sticky):
    owner, second, caller = three
    running = set()
    answer(*three)
    offer(second, running, sticky=sticky)
    await gossip_network.run_for(SETTLE_SECONDS)
    assert running == {("job", second)}
    assert await called(gossip_network, caller) is owner

    offer(owner, running, sticky=sticky)
    await gossip_network.run_for(SETTLE_SECONDS)
    assert running == {("job", second if sticky else owner)}
    assert await called(gossip_network, caller) is owner


async def test_calls_pass_over_a_runner_without_the_handler(gossip_network, three):
    owner, second, caller = three
    running = set()
    answer(second, caller)
    for member in three:
        offer(member, running)
    await gossip_network.run_for(SETTLE_SECONDS)
    assert running == {("job", owner)}
    assert await called(gossip_network, caller) is second


async def test_calls_stay_with_an_owner_whose_function_raised(gossip_network, three):
    owner, second, caller = three
    running = set()

    async def fail():
        raise RuntimeError("no database")

    answer(*three)
    owner.add_singleton("job", fail)
    offer(second, running)
    await gossip_network.run_for(SETTLE_SECONDS)
    assert running == {("job", second)}
    assert await called(gossip_network, caller) is owner
