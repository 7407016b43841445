"""The recipe "Revoked tokens" on members that have the ``quorum`` of "When the network splits".

Once ``revoke`` has returned, no member accepts the token unless it was named as late, even if it is
cut off or resumes from a pause. The manual makes exceptions for a single cut link, for a majority
that changes sides, and for one that restarts. So one member at a time is hit, and no link is cut.
"""

import pytest

from tests.project.promises.recipe import Recipe
from tests.project.promises.tokens import ACCEPTED, REVOCATION, Tokens
from tests.project.promises.verdicts import find_broken_promise
from trio_gossip import open_member

MEMBER = Recipe.find("operate/partitions.md", "async with open_member(")
NAMES = ["web-1", "web-2", "web-3"]


async def play(network, member, revocation):
    tokens = Tokens(network, revocation)

    async def worker(_name):
        await member.run_around(tokens.serve, open_member=open_member)

    network.slow((0.005, 0.05))
    async with network.programs(worker, *NAMES):
        await network.wait_agreed()
        async with network.random_faults("partition", "pause", "crash", "terminate"):
            await network.run_for(60)
        await tokens.check(NAMES)


@pytest.mark.history(8, quick=0)
async def test_with_a_quorum_no_side_accepts_a_revoked_token(gossip_network):
    await play(gossip_network, MEMBER, REVOCATION)


@pytest.mark.long
def test_without_a_quorum_the_far_side_accepts_a_revoked_token():
    find_broken_promise(ACCEPTED, play, MEMBER.without(", quorum=HOSTS"), REVOCATION)


@pytest.mark.long
def test_without_the_check_of_readiness_the_far_side_accepts_a_revoked_token():
    unchecked = REVOCATION.without("check_ready(cluster)\n    return", instead="return")
    find_broken_promise(ACCEPTED, play, MEMBER, unchecked)
