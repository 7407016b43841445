"""Start-up: a worker takes a licence, and reads its settings before the ``try`` that returns it.

A deploy then leaks the licence. That takes two faults on one process: it is restarted, and gets
another SIGTERM in those 4 ms of its start-up. The workers share a host.
"""

import trio

from finding.program import Faults, Program, promise
from finding.workload import send_requests
from trio_gossip import open_member
from trio_gossip.testing import GossipNetwork

HOST = "10.0.0.1"
WORKERS = ("solver-1", "solver-2", "solver-3")


async def serve(run, name):
    database = run.database.connect(name)
    async with open_member(name, tags={"role": "solver"}) as cluster:
        holder = f"{name}/{cluster.local.life}"

        @cluster.answers_json("solve")
        async def solve(task):
            await database.insert("solutions", task, value=True)

        async def start_up():
            await database.insert("licences", holder, value=True)
            await database.select("settings", "solver")

        if not run.fixed:
            await start_up()
        try:
            if run.fixed:
                await start_up()
            await trio.sleep_forever()
        finally:
            with trio.move_on_after(1, shield=True):
                await database.delete("licences", holder)


async def scenario(run):
    network = run.network
    async with (
        network.programs(lambda name: serve(run, name), *WORKERS, host=HOST),
        network.cluster("client", join=WORKERS) as client,
    ):
        await network.wait_agreed()
        await network.run_for(1)

        async def solve(task):
            await client.ask_any_json("role=solver", "solve", task, timeout=5)

        async with run.faults():
            requests = await send_requests(solve, count=50, gap=0.5)
        await network.run_for(1)
        holders = sorted(run.database.tables["licences"])
        promise(len(holders) == len(WORKERS), f"the licences are held by {holders}")
        requests.assert_most_succeeded()


async def witness(network, database):
    await network.terminate("solver-2")
    await network.restart("solver-2")
    await database.next_client("insert licences")
    await network.terminate("solver-2")
    await network.restart("solver-2")


PROGRAM = Program(
    network=GossipNetwork,
    faults=Faults(
        kinds=("terminate", "pause"), members=WORKERS, up_to={"terminate": 10, "pause": 5}
    ),
    scenario=scenario,
    witness=witness,
)
