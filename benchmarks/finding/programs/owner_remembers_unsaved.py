"""Owners: a poll's owner adds a voter to its live object before it has saved the vote.

If the handler is cancelled in between, a retry is confirmed as a repeat, and the vote is lost.
That takes a fault in those 20 ms that outlasts the caller's timeout, but leaves the owner in place.
"""

import asyncio
from collections import defaultdict
from contextlib import suppress

from finding.program import Faults, Program, promise
from finding.workload import send_requests
from trio_gossip import GossipError, open_member
from trio_gossip.testing import AsyncioNetwork

OWNERS = ("owner-1", "owner-2", "owner-3")
POLLS = 5
ATTEMPTS = 20


async def serve(run, name):
    database = run.database.connect(name)
    voters_of = defaultdict(set)
    locks = defaultdict(asyncio.Lock)
    async with open_member(name, join=OWNERS, tags={"role": "polls"}) as cluster:

        @cluster.answers_json("vote")
        async def vote(ballot):
            poll, voter = ballot
            async with locks[poll]:
                if voter in voters_of[poll]:
                    return
                if not run.fixed:
                    voters_of[poll].add(voter)
                await database.select("voters", voter)
                await asyncio.sleep(0.02)  # stands for a check of the voter's signature
                await database.insert("votes", voter, poll)
                voters_of[poll].add(voter)

        await asyncio.Future()


async def vote(cluster, voter):
    poll = f"poll-{voter % POLLS}"
    for _ in range(ATTEMPTS):
        with suppress(GossipError):
            await cluster.ask_owner_json(poll, "vote", [poll, voter], tag="role=polls", timeout=2)
            return
        await asyncio.sleep(0.5)
    raise TimeoutError(f"no owner of {poll} has responded")


async def scenario(run):
    network = run.network
    async with (
        network.programs(lambda name: serve(run, name), *OWNERS),
        network.cluster("web", join=OWNERS) as web,
    ):
        await network.wait_agreed()
        async with run.faults():
            requests = await send_requests(lambda voter: vote(web, voter), count=25, gap=1)
        lost = [voter for voter in requests.succeeded if voter not in run.database.tables["votes"]]
        promise(not lost, f"confirmed votes are lost: {lost}")
        requests.assert_most_succeeded()


async def witness(network, database):
    owner = await database.next_client("select voters")
    with network.hang(owner):
        await network.run_for(3)


PROGRAM = Program(
    network=AsyncioNetwork,
    faults=Faults(
        kinds=("crash", "terminate", "pause", "hang", "cut"),
        members=OWNERS,
        up_to={"crash": 10, "terminate": 10, "pause": 15, "hang": 15, "cut": 15},
    ),
    scenario=scenario,
    witness=witness,
)
