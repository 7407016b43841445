"""Shutdown: a worker opens its database inside the member's block, so it closes before the drain.

A call that is in progress then fails, although a deploy should fail none. That takes a SIGTERM in
the 5 ms before the handler's second statement. The workers share a host.
"""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager, closing

from starlette.applications import Starlette

from finding.program import Faults, Program, promise
from finding.workload import send_requests
from trio_gossip import open_member
from trio_gossip.testing import AsyncioNetwork

HOST = "10.0.0.1"
WORKERS = ("worker-1", "worker-2", "worker-3")


def create_app(run):
    @asynccontextmanager
    async def lifespan(_app):
        async with AsyncExitStack() as outside, open_member(tags={"role": "billing"}) as cluster:
            database = run.database.connect(cluster.local.name)

            @cluster.answers_json("invoice")
            async def invoice(order):
                await database.select("orders", order)
                await asyncio.sleep(0.003)  # stands for rendering
                await database.insert("invoices", order, value=True)

            if run.fixed:
                outside.callback(database.close)
                yield
            else:
                with closing(database):
                    yield

    return Starlette(lifespan=lifespan)


async def scenario(run):
    network = run.network
    async with (
        network.apps(lambda: create_app(run), *WORKERS, host=HOST),
        network.cluster("shop", join=WORKERS) as shop,
    ):
        await network.wait_agreed()

        async def invoice(order):
            await shop.ask_any_json("role=billing", "invoice", order, wait=True, timeout=20)

        async with run.faults():
            requests = await send_requests(invoice, count=50, gap=0.5)
        promise(not requests.failed, f"a deploy failed the orders {requests.failed}")
        requests.assert_most_succeeded()


async def witness(network, database):
    worker = await database.next_client("select orders")
    await network.terminate(worker)
    await network.restart(worker)


PROGRAM = Program(
    network=AsyncioNetwork,
    faults=Faults(kinds=("terminate",), members=WORKERS, up_to={"terminate": 10}),
    scenario=scenario,
    witness=witness,
)
