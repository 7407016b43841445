"""The side that has kept the quorum goes on serving when a partition heals."""

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import open_member

REFEREE = "10.0.0.1"
SECOND = "10.0.0.2"


async def worker(_):
    async with open_member(cluster="shop", join=[REFEREE, SECOND], quorum=[REFEREE]):
        await trio.sleep_forever()


async def split_and_heal(network, referee, others):
    """Return why the referee has been unready since the healing."""
    for member in others:
        await member.wait_ready()
    # The first key comes after the joins, so no event says that the others hold keys.
    tokens = referee.expiring("tokens", ttl=600)
    tokens.set("before", b"1")
    await tokens.flush()
    await network.run_for(1)
    with network.partition([REFEREE], [SECOND]):
        tokens.set("during", b"1")
        assert await tokens.flush() == ()
        await network.run_for(5)
        readiness = driver_of(referee).features.readiness
        causes = set()
        readiness.listeners.append(lambda: causes.add(readiness.cause))
    for member in others:
        await member.wait_ready()
    return set(causes)


@pytest.mark.long
@pytest.mark.history(3)
async def test_the_return_of_older_members_does_not_stop_the_referee(gossip_network):
    gossip_network.add_host(REFEREE)
    async with (
        gossip_network.programs(worker, "a", "b", "c", host=SECOND) as older,
        gossip_network.programs(worker, "referee", host=REFEREE) as [referee],
    ):
        assert not await split_and_heal(gossip_network, referee, older)
