"""A program that clears its object while it stops does not wipe what its store has."""

from contextlib import suppress

import anyio
import pytest

from tests.runtime.replicas.deployment import NEVER, Process, on_both_loops, play
from tests.runtime.replicas.workers import play_on_hosts
from trio_gossip import GossipError, open_member
from trio_gossip.services._replicas.saving import KEPT_AT_STOP
from trio_gossip.testing import AsyncioNetwork, GossipNetwork

pytestmark = pytest.mark.long


async def words_after(site, stop):
    """Run a holder that serves a hanging call and then stops, and return its successor's words."""
    client = await site.open("client")
    server = Process("server", [b"precious"])

    async def hang(_):
        await site.sleep(NEVER)

    async def main(name):
        async with open_member(name, join=["client"], store="gossip.db") as server.cluster:
            await server.replicate(save=True)
            server.cluster.answers("hang")(hang)
            await site.sleep(5)
            await stop(server)

    async with site.network.programs(main, "server"):
        await site.sleep(1)
        with suppress(GossipError):
            await client.cluster.ask("server", "hang")
        await site.until(lambda: "server" not in site.network.running, 60)

    successor = Process("server")
    async with site.network.cluster("server", store="gossip.db") as successor.cluster:
        await successor.replicate(save=True)
    return successor.words


@pytest.mark.parametrize(
    ("kit", "patience", "stays_for"),
    [
        *((AsyncioNetwork, patience, 0) for patience in (0.1, 7, 8)),
        *((GossipNetwork, patience, 30) for patience in (3, 8, 20)),
    ],
)
def test_the_saved_state_survives_a_clear_after_leave(kit, patience, stays_for):
    async def stop(server):
        with anyio.move_on_after(patience):
            await server.cluster.leave()
        server.words.clear()
        await anyio.sleep(stays_for)

    async def scene(site):
        assert await words_after(site, stop) == {b"precious"}

    play(scene, kit)


@on_both_loops
def test_the_saved_state_survives_a_clear_at_the_end_of_the_block(kit):
    async def stop(server):
        server.words.clear()

    async def scene(site):
        assert await words_after(site, stop) == {b"precious"}

    play(scene, kit)


@on_both_loops
def test_what_is_written_after_an_abandoned_leave_is_saved(kit):
    async def stop(server):
        with anyio.move_on_after(3):
            await server.cluster.leave()
        server.words.add(b"late")

    async def scene(site):
        assert await words_after(site, stop) == {b"precious", b"late"}

    play(scene, kit)


def test_a_member_that_has_left_keeps_a_limited_number_of_snapshots_until_it_rejoins():
    async def scene(hosts):
        worker = await hosts.start("a1")
        await worker.cluster.leave()
        for number in range(2 * KEPT_AT_STOP):
            worker.words.add(b"%d" % number)
            await hosts.sleep(1.1)
        assert len(hosts.snapshots()) == KEPT_AT_STOP + 1
        await worker.cluster.join([])
        await hosts.sleep(1.1)
        assert hosts.snapshots() == [worker.snapshot()]

    play_on_hosts(scene)
