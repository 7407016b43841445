"""Presence: a gateway ends a user's entry after the visit, but not if the visit raises.

The user is then listed for ever. That takes the failure of a call to a history server, which
lasts 3 ms. The gateway itself has no faults.
"""

import asyncio
from contextlib import ExitStack

from finding.program import Faults, Program, promise
from finding.workload import send_requests
from trio_gossip import open_member
from trio_gossip.testing import AsyncioNetwork

HISTORY_SERVERS = ("history-1", "history-2", "history-3")


async def serve_history(run, name):
    database = run.database.connect(name)
    async with open_member(name, join=HISTORY_SERVERS, tags={"role": "history"}) as cluster:

        @cluster.answers_json("history")
        async def history(room):
            return await database.select("messages", room)

        await asyncio.Future()


async def visit(cluster, user, fixed):
    async def chat():
        await cluster.ask_any_json("role=history", "history", "lobby", timeout=5)
        await asyncio.sleep(2)  # stands for the user's connection

    if fixed:
        with cluster.presence.enter("lobby", user):
            await chat()
    else:
        entry = ExitStack()
        entry.enter_context(cluster.presence.enter("lobby", user))
        await chat()
        entry.close()


async def scenario(run):
    network = run.network
    async with (
        network.programs(lambda name: serve_history(run, name), *HISTORY_SERVERS),
        network.cluster("gateway", join=HISTORY_SERVERS) as gateway,
    ):
        await network.wait_agreed()

        async def connect(number):
            await visit(gateway, f"user-{number}", run.fixed)

        async with run.faults():
            requests = await send_requests(connect, count=25, gap=1)
        listed = [entry.who for entry in gateway.presence.list("lobby")]
        promise(not listed, f"users who have gone are listed: {listed}")
        requests.assert_most_succeeded()


async def witness(network, database):
    server = await database.next_client("select messages")
    await network.crash(server)
    await network.restart(server)


PROGRAM = Program(
    network=AsyncioNetwork,
    faults=Faults(
        kinds=("crash", "terminate", "lossy", "clock"),
        members=HISTORY_SERVERS,
        up_to={"crash": 10, "terminate": 10, "lossy": 0.3, "clock": 30},
    ),
    scenario=scenario,
    witness=witness,
)
