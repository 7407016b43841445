"""The recipe "Revoked tokens" in deploys and crashes.

Once ``revoke`` has returned, no crash loses the token, and only late members may accept it. Without
a quorum, the manual does not promise that for a partition, a cut link or a pause.
"""

import pytest

from tests.project.promises.tokens import LOST, REVOCATION, Tokens
from tests.project.promises.verdicts import find_broken_promise
from trio_gossip import open_member

NAMES = ["web-1", "web-2", "web-3"]


async def play(network, recipe):
    tokens = Tokens(network, recipe)

    async def worker(_name):
        async with open_member(join=NAMES) as cluster:
            await cluster.wait_ready()
            await tokens.serve(cluster)

    network.slow((0.005, 0.05))
    async with network.programs(worker, *NAMES):
        await network.wait_agreed()
        async with network.random_faults("crash", "terminate", up_to={"crash": 9, "terminate": 9}):
            await network.run_for(40)
        await tokens.check(NAMES)


@pytest.mark.history(8, quick=0)
async def test_a_confirmed_revocation_holds_through_deploys_and_crashes(gossip_network):
    await play(gossip_network, REVOCATION)


@pytest.mark.long
def test_without_flush_a_crash_loses_a_confirmed_revocation():
    flush = "await revoked.flush(timeout=revocation_timeout(cluster))"
    find_broken_promise(LOST, play, REVOCATION.without(flush, instead="[]"))
