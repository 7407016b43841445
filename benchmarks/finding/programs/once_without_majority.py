"""Once-only jobs: a migration that is not safe to repeat runs at start-up, without ``majority_of``.

A worker that finds no other converts the prices to cents again. That takes two faults on one
process: it restarts during its partition, which lasts until it has stopped waiting for its seeds.
"""

import trio

from finding.program import Faults, Program, promise
from finding.workload import send_requests
from trio_gossip import open_member
from trio_gossip.testing import GossipNetwork

WORKERS = ("worker-1", "worker-2", "worker-3")
EUROS = 4


async def serve(run, name):
    database = run.database.connect(name)

    async def convert_to_cents():
        price = await database.select("prices", "tea")
        await database.update("prices", "tea", 100 * price)

    async with open_member(name, join=WORKERS, tags={"role": "shop"}, job_patience=5) as cluster:

        @cluster.answers_json("order")
        async def order(number):
            await database.insert("orders", number, "tea")

        majority_of = len(WORKERS) if run.fixed else None
        await cluster.run_once("prices-in-cents", convert_to_cents, majority_of=majority_of)
        await trio.sleep_forever()


async def scenario(run):
    network = run.network
    prices = run.database.tables["prices"]
    prices["tea"] = EUROS
    async with (
        network.programs(lambda name: serve(run, name), *WORKERS),
        network.cluster("client", join=WORKERS) as client,
    ):
        await network.run_for(10)
        assert prices["tea"] == 100 * EUROS, "the migration must precede the faults"

        async def order(number):
            await client.ask_any_json("role=shop", "order", number, again=True, timeout=10)

        async with run.faults():
            requests = await send_requests(order, count=30, gap=1)
        promise(prices["tea"] == 100 * EUROS, f"tea costs {prices['tea']} cents")
        requests.assert_most_succeeded()


async def witness(network, _database):
    with network.isolate("worker-2"):
        await network.crash("worker-2")
        await network.restart("worker-2")
        await network.run_for(20)


PROGRAM = Program(
    network=GossipNetwork,
    faults=Faults(
        kinds=("crash", "terminate", "partition", "lossy"),
        members=WORKERS,
        up_to={"crash": 10, "terminate": 10, "partition": 30, "lossy": 0.3},
    ),
    scenario=scenario,
    witness=witness,
)
