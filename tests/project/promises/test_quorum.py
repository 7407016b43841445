"""The recipes for revoked tokens and for flags, with the ``quorum`` of "When the network splits".

Once ``confirm`` has returned, no ready member lacks the write, even if it is cut off, resumes from
a pause, or has just started. Two of the three members are hit at a time, so the majority can
restart or change sides.
"""

import random
from functools import partial

import pytest
import trio

from tests.project.promises.ledger import (
    EACH_KIND,
    ONE_KIND_IN_CI,
    OTHER_KIND_IN_CI,
    STALE,
    TOKENS,
    Ledger,
    Tokens,
)
from tests.project.promises.recipe import Recipe
from tests.project.promises.verdicts import find_broken_promise
from trio_gossip import open_member
from trio_gossip.services._confirm import copies

MEMBER = Recipe.find("operate/partitions.md", "async with open_member(")
NAMES = ["web-1", "web-2", "web-3"]
FAULTS = ("partition", "cut", "pause", "crash", "terminate")


def make_worker(ledger, member, stored):
    async def worker(name):
        open_with_store = partial(open_member, store="/data/gossip.db" if name in stored else None)
        await member.run_around(ledger.serve, open_member=open_with_store)

    return worker


async def play(network, member, keys, stored=NAMES):
    ledger = Ledger(network, keys)
    network.slow((0.005, 0.05))
    async with network.programs(make_worker(ledger, member, stored), *NAMES):
        await network.wait_agreed()
        await network.run_for(10)  # so that there are writes to lose, whatever the faults allow
        async with network.random_faults(*FAULTS, at_once=2):
            await network.run_for(60)
        await ledger.stop_writing()
        ledger.check_never_stale()
        ledger.check_kept(NAMES)


async def play_outages_of_stores(network, keys):
    """Have the two hosts with a store go down in turn, beside a third without one that restarts."""
    ledger = Ledger(network, keys)
    *stored, bare = NAMES
    first, second = random.Random(network.seed).sample(stored, 2)
    network.slow((0.005, 0.05))
    async with network.programs(make_worker(ledger, MEMBER, stored), *NAMES):
        await network.wait_agreed()
        await network.run_for(10)
        async with network.random_faults(*FAULTS, up_to=dict.fromkeys(FAULTS, 5)):
            await network.run_for(10)
        await network.crash(first)
        await network.run_for(8)
        for name in (second, bare):
            await network.crash(name)
        async with trio.open_nursery() as nursery:
            for name in (first, bare):
                nursery.start_soon(network.restart, name)
        await network.run_for(8)
        await network.restart(second)
        await ledger.stop_writing()
        ledger.check_never_stale()
        ledger.check_kept(NAMES)


@pytest.mark.history(8, quick=0)
@ONE_KIND_IN_CI
async def test_with_a_quorum_no_ready_member_lacks_a_confirmed_write(gossip_network, keys):
    await play(gossip_network, MEMBER, keys)


@pytest.mark.history(8, quick=0)
@OTHER_KIND_IN_CI
async def test_a_third_host_without_a_store_loses_no_confirmed_write(gossip_network, keys):
    await play(gossip_network, MEMBER, keys, stored=NAMES[:2])


@pytest.mark.history(4, quick=0)
@ONE_KIND_IN_CI
async def test_a_confirmed_write_holds_while_the_stores_are_down_in_turn(gossip_network, keys):
    await play_outages_of_stores(gossip_network, keys)


@pytest.mark.slow
@EACH_KIND
def test_if_memory_counted_as_a_store_a_ready_member_would_lack_a_write(keys, monkeypatch):
    monkeypatch.setattr(copies, "_is_diskless", lambda _: False)
    find_broken_promise(STALE, play_outages_of_stores, keys)


@pytest.mark.slow
@EACH_KIND
def test_without_confirm_a_ready_member_lacks_a_write(keys):
    find_broken_promise(STALE, play, MEMBER, keys.without_confirm())


@pytest.mark.slow
def test_without_a_quorum_the_far_side_accepts_a_revoked_token():
    find_broken_promise(STALE, play, MEMBER.without(", quorum=HOSTS"), TOKENS)


@pytest.mark.slow
def test_without_the_check_of_readiness_the_far_side_accepts_a_revoked_token():
    unchecked = TOKENS.recipe.without("check_ready(cluster)\n    return", instead="return")
    find_broken_promise(STALE, play, MEMBER, Tokens(unchecked))
