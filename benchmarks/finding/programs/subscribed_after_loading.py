"""Topics: a server loads the prices at its start, and subscribes to their changes afterwards.

It misses a change that is published in between. That takes a restart whose 50 ms of indexing
coincide with a change, or a pause during them.
"""

import asyncio

from finding.program import Faults, Program, promise
from finding.workload import send_requests
from trio_gossip import Gap, open_member
from trio_gossip.testing import AsyncioNetwork

SERVERS = ("shop-1", "shop-2", "shop-3")


async def serve(run, name, prices):
    database = run.database.connect(name)

    async def load():
        prices.update(await database.select_all("prices"))
        await asyncio.sleep(0.05)  # stands for building a search index

    async with open_member(name, join=["office", *SERVERS]) as cluster:
        if not run.fixed:
            await load()
        with cluster.subscribe("prices", gaps=True) as changes:
            if run.fixed:
                await load()
            async for change in changes:
                if isinstance(change, Gap):
                    await load()
                else:
                    prices.update(change.json())


async def scenario(run):
    network = run.network
    database = run.database.connect("office")
    prices_of = {}

    async def main(name):
        prices_of[name] = {}
        await serve(run, name, prices_of[name])

    async with network.cluster("office") as office, network.programs(main, *SERVERS):
        await network.wait_agreed()
        await network.run_for(1)

        async def set_price(number):
            article = f"article-{number}"
            await database.update("prices", article, number)
            office.publish_json("prices", {article: number})

        async with run.faults():
            requests = await send_requests(set_price, count=25, gap=1)
        await network.run_for(5)
        for name, prices in prices_of.items():
            missing = sorted(run.database.tables["prices"].keys() - prices.keys())
            promise(not missing, f"{name} lacks the prices of {missing}")
        requests.assert_most_succeeded()


async def witness(network, database):
    await network.crash("shop-2")
    await database.next_client("update prices")
    await network.run_for(0.97)
    await network.restart("shop-2")


PROGRAM = Program(
    network=AsyncioNetwork,
    faults=Faults(
        kinds=("crash", "terminate", "pause", "hang"),
        members=SERVERS,
        up_to={"crash": 10, "terminate": 10, "pause": 15, "hang": 15},
    ),
    scenario=scenario,
    witness=witness,
)
