"""``Engine.look_for`` waits longer only for a process that is there but does not respond."""

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip.engine._probe import LOOK_FOR_SECONDS

pytestmark = pytest.mark.long

PATIENCE = 10.0


async def look_for(cluster, member, *patience):
    """Return the result, and the virtual seconds that it took."""
    driver = driver_of(cluster)
    began = trio.current_time()
    found = await driver.command(driver.engine.look_for, member, *patience)
    return found, pytest.approx(trio.current_time() - began, abs=0.1)


@pytest.mark.parametrize(
    ("pause", "patience", "expected"),
    [(3, [PATIENCE], (True, 3)), (60, [PATIENCE], (False, PATIENCE)), (3, [], (False, 1.5))],
    ids=["short pause", "long pause", "no patience"],
)
async def test_a_paused_process_is_awaited_with_patience(gossip_network, pause, patience, expected):
    async with gossip_network.cluster("a") as a, gossip_network.cluster("b") as b:
        member = b.local
        gossip_network.pause(b).end_after(pause)
        assert await look_for(a, member, *patience) == expected
        await trio.sleep(pause)


@pytest.mark.parametrize("is_host_silent", [False, True])
async def test_an_absent_process_gets_no_patience(gossip_network, is_host_silent):
    async with gossip_network.cluster("a") as a:
        async with gossip_network.cluster("b") as b:
            member = b.local
        if is_host_silent:
            gossip_network.isolate(a)
        assert await look_for(a, member, PATIENCE) == (False, LOOK_FOR_SECONDS)
