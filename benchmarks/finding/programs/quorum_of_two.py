"""Quorum: the setting lists two of the three agents, so the loss of either stops the web server.

That takes a fault of one of those two that outlasts the lease of 3 s, and the 3 s for which a
request waits.
"""

import trio

from finding.program import Faults, Program, promise
from finding.workload import send_requests
from trio_gossip.testing import GossipNetwork

AGENTS = ("agent-1", "agent-2", "agent-3")


async def scenario(run):
    network = run.network
    database = run.database.connect("web")
    quorum = AGENTS if run.fixed else AGENTS[:2]
    async with network.clusters("web", *AGENTS, quorum=quorum) as (web, *_):
        await web.wait_ready()

        async def log_in(user):
            with trio.move_on_after(3):
                await web.wait_ready()
            if not web.is_ready:
                raise ConnectionError("status 503")
            await database.insert("logins", user, value=True)

        async with run.faults():
            requests = await send_requests(log_in, count=50, gap=0.5)
        promise(not requests.failed, f"the loss of one agent refused the logins {requests.failed}")
        requests.assert_most_succeeded()


async def witness(network, _database):
    await network.crash("agent-2")
    await network.run_for(10)
    await network.restart("agent-2")


PROGRAM = Program(
    network=GossipNetwork,
    faults=Faults(
        kinds=("crash", "terminate", "pause", "partition", "clock"),
        members=AGENTS,
        up_to={"crash": 15, "terminate": 15, "pause": 15, "partition": 15, "clock": 30},
    ),
    scenario=scenario,
    witness=witness,
)
