"""Shared state: a server that does not find a setting at its start writes the default.

The default then replaces the operator's value everywhere. The server limits its start to two
seconds, so that takes two faults on one process: it restarts while its links are so slow that
``open_member`` returns without the state.
"""

from contextlib import asynccontextmanager

from starlette.applications import Starlette
from starlette.responses import JSONResponse
from starlette.routing import Route

from finding.program import Faults, Program, promise
from finding.workload import http, send_requests, settles
from trio_gossip import open_member
from trio_gossip.testing import AsyncioNetwork

SERVERS = ("web-1", "web-2", "web-3")
DEFAULT_QUOTA = 10
RAISED_QUOTA = 500


def create_app(run):
    @asynccontextmanager
    async def lifespan(_app):
        async with open_member(join=SERVERS, start_timeout=2) as cluster:
            if not run.fixed and cluster.shared.get_json("quota") is None:
                cluster.shared.set_json("quota", DEFAULT_QUOTA)
            yield {"cluster": cluster, "database": run.database.connect(cluster.local.name)}

    async def upload(request):
        quota = request.state.cluster.shared.get_json("quota", default=DEFAULT_QUOTA)
        await request.state.database.insert("uploads", request.path_params["file"], quota)
        return JSONResponse(quota)

    return Starlette(lifespan=lifespan, routes=[Route("/files/{file}", upload, methods=["PUT"])])


async def scenario(run):
    network = run.network
    async with network.apps(lambda: create_app(run), *SERVERS) as site:
        await network.wait_agreed()
        network.cluster_of("web-1").shared.set_json("quota", RAISED_QUOTA)
        await network.run_for(1)

        async def upload(number):
            await http(site, number, "PUT", f"/files/{number}")

        def is_raised_everywhere():
            quotas = {network.cluster_of(name).shared.get_json("quota") for name in SERVERS}
            return quotas == {RAISED_QUOTA}

        async with run.faults():
            requests = await send_requests(upload, count=50, gap=0.5)
        await network.run_for(3)
        promise(await settles(is_raised_everywhere), "the operator's quota is gone")
        requests.assert_most_succeeded()


async def witness(network, _database):
    with network.slow(0.9, source="web-2"), network.slow(0.9, target="web-2"):
        await network.crash("web-2")
        await network.restart("web-2")


PROGRAM = Program(
    network=AsyncioNetwork,
    faults=Faults(
        kinds=("crash", "terminate", "pause", "slow", "lossy"),
        members=SERVERS,
        up_to={"crash": 10, "terminate": 10, "pause": 5, "slow": 1, "lossy": 0.3},
    ),
    scenario=scenario,
    witness=witness,
)
