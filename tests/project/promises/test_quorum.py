"""The recipes for revoked tokens and for flags, with the ``quorum`` of "When the network splits".

Once ``confirm`` has returned, no ready member lacks the write, even if it is cut off, resumes from
a pause, or has just started. Two of the three members are hit at a time, so the majority can
restart or change sides.
"""

from functools import partial

import pytest

from tests.project.promises.ledger import EACH_KIND, STALE, TOKENS, Ledger, Tokens
from tests.project.promises.recipe import Recipe
from tests.project.promises.verdicts import find_broken_promise
from trio_gossip import open_member
from trio_gossip.testing import GossipNetwork

MEMBER = Recipe.find("operate/partitions.md", "async with open_member(")
NAMES = ["web-1", "web-2", "web-3"]
FAULTS = ("partition", "cut", "pause", "crash", "terminate")

MAJORITY_CRASH_SEED = 1799177975370
"""Both peers crash just after they have got a key, and restart while the writer is cut off."""


async def play(network, member, keys, stored=NAMES):
    ledger = Ledger(network, keys)

    async def worker(name):
        open_with_store = partial(open_member, store="/data/gossip.db" if name in stored else None)
        await member.run_around(ledger.serve, open_member=open_with_store)

    network.slow((0.005, 0.05))
    async with network.programs(worker, *NAMES):
        await network.wait_agreed()
        await network.run_for(10)  # so that there are writes to lose, whatever the faults allow
        async with network.random_faults(*FAULTS, at_once=2):
            await network.run_for(60)
        await ledger.stop_writing()
        ledger.check_never_stale()
        ledger.check_kept(NAMES)


@pytest.mark.history(8, quick=0)
@EACH_KIND
async def test_with_a_quorum_no_ready_member_lacks_a_confirmed_write(gossip_network, keys):
    await play(gossip_network, MEMBER, keys)


@pytest.mark.history(8, quick=0)
@EACH_KIND
async def test_a_third_host_without_a_store_loses_no_confirmed_write(gossip_network, keys):
    await play(gossip_network, MEMBER, keys, stored=NAMES[:2])


@pytest.mark.long
def test_a_majority_that_crashes_before_its_routine_save_lacks_no_confirmed_write():
    network = GossipNetwork(MAJORITY_CRASH_SEED)
    network.run(play, network, MEMBER, TOKENS)


@pytest.mark.long
@EACH_KIND
def test_without_confirm_a_ready_member_lacks_a_write(keys):
    find_broken_promise(STALE, play, MEMBER, keys.without_confirm())


@pytest.mark.long
def test_without_a_quorum_the_far_side_accepts_a_revoked_token():
    find_broken_promise(STALE, play, MEMBER.without(", quorum=HOSTS"), TOKENS)


@pytest.mark.long
def test_without_the_check_of_readiness_the_far_side_accepts_a_revoked_token():
    unchecked = TOKENS.recipe.without("check_ready(cluster)\n    return", instead="return")
    find_broken_promise(STALE, play, MEMBER, Tokens(unchecked))
