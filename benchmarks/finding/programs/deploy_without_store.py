"""Stores: servers keep settings in shared state, and rely on the drain in place of a store.

A confirmed setting is then lost. That takes two faults on one process: it accepts the setting
while it is cut off, and gets a SIGTERM before the network heals.
"""

from contextlib import asynccontextmanager

from starlette.applications import Starlette
from starlette.responses import JSONResponse
from starlette.routing import Route

from finding.program import Faults, Program, promise
from finding.workload import http, send_requests, settles
from trio_gossip import open_member
from trio_gossip.testing import GossipNetwork

SERVERS = ("web-1", "web-2", "web-3")


def create_app(run):
    @asynccontextmanager
    async def lifespan(_app):
        store = "/var/lib/shop/gossip.db" if run.fixed else None
        async with open_member(join=SERVERS, store=store) as cluster:
            yield {"cluster": cluster, "database": run.database.connect(cluster.local.name)}

    async def enable(request):
        customer = request.path_params["customer"]
        await request.state.database.select("customers", customer)
        request.state.cluster.shared.set_json(f"beta/{customer}", value=True)
        return JSONResponse("enabled")

    return Starlette(lifespan=lifespan, routes=[Route("/beta/{customer}", enable, methods=["PUT"])])


async def scenario(run):
    network = run.network
    async with network.apps(lambda: create_app(run), *SERVERS) as site:
        await network.wait_agreed()

        async def enable(customer):
            await http(site, customer, "PUT", f"/beta/{customer}")

        async with run.faults():
            requests = await send_requests(enable, count=25, gap=1)

        def list_lost():
            shared = network.cluster_of("web-1").shared
            return [each for each in requests.succeeded if not shared.get_json(f"beta/{each}")]

        await settles(lambda: not list_lost())
        promise(not list_lost(), f"the settings of the customers {list_lost()} are lost")
        requests.assert_most_succeeded()


async def witness(network, _database):
    with network.isolate("web-2"):
        await network.run_for(4)
        await network.terminate("web-2")
    await network.restart("web-2")


PROGRAM = Program(
    network=GossipNetwork,
    faults=Faults(
        kinds=("terminate", "pause", "partition", "cut", "slow"),
        members=SERVERS,
        up_to={"terminate": 10, "pause": 5, "partition": 30, "cut": 30, "slow": 1},
    ),
    scenario=scenario,
    witness=witness,
)
