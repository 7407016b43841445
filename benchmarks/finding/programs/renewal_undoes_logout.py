"""Expiring keys: a logout deletes the session's key, which every other request renews.

A server that has not heard of the logout then brings the session back. That takes a fault that
keeps one of the two logouts from the server that gets the user's last request, 0.5 s later.
"""

from contextlib import asynccontextmanager, suppress

from starlette.applications import Starlette
from starlette.responses import JSONResponse
from starlette.routing import Route

from finding.program import Faults, Program, promise
from finding.workload import http, send_requests, settles
from trio_gossip import PeerUnreachableError, open_member
from trio_gossip.testing import AsyncioNetwork

SERVERS = ("web-1", "web-2", "web-3")
USERS = ("ann", "bob", "eve")
LOGOUTS = {15: "ann", 35: "bob"}
"""The users who log out, by the number of that request. The next comes from their other tab."""


def sessions_of(cluster):
    return cluster.expiring("sessions", ttl=3600)


def is_logged_in(sessions, user):
    return bool(sessions.get_json(user)) and not sessions.get_json(f"ended/{user}")


def create_app(run):
    @asynccontextmanager
    async def lifespan(_app):
        async with open_member(join=SERVERS) as cluster:
            database = run.database.connect(cluster.local.name)
            yield {"sessions": sessions_of(cluster), "database": database}

    async def show_profile(request):
        user = request.path_params["user"]
        if not is_logged_in(request.state.sessions, user):
            return JSONResponse("please log in")
        request.state.sessions.set_json(user, value=True)
        return JSONResponse(await request.state.database.select("profiles", user))

    async def log_out(request):
        user = request.path_params["user"]
        sessions = request.state.sessions
        await request.state.database.insert("logouts", user, value=True)
        if run.fixed:
            sessions.set_json(f"ended/{user}", value=True)
        else:
            sessions.delete(user)
        with suppress(PeerUnreachableError):  # the others get the write when the network heals
            await sessions.flush(timeout=1)
        return JSONResponse("logged out")

    routes = [Route("/{user}", show_profile), Route("/{user}", log_out, methods=["DELETE"])]
    return Starlette(lifespan=lifespan, routes=routes)


async def scenario(run):
    network = run.network
    async with network.apps(lambda: create_app(run), *SERVERS) as site:
        await network.wait_agreed()
        copies = [sessions_of(network.cluster_of(name)) for name in SERVERS]
        for user in USERS:
            copies[0].set_json(user, value=True)
        await network.run_for(1)

        async def request(number):
            if number in LOGOUTS:
                await http(site, number, "DELETE", f"/{LOGOUTS[number]}")
            else:
                await http(site, number, "GET", f"/{LOGOUTS.get(number - 1, 'eve')}")

        async with run.faults():
            requests = await send_requests(request, count=50, gap=0.5)
        gone = [user for number, user in LOGOUTS.items() if number in requests.succeeded]

        def list_returned():
            return [user for user in gone if any(is_logged_in(copy, user) for copy in copies)]

        await settles(lambda: not list_returned())
        promise(not list_returned(), f"users are logged in again: {list_returned()}")
        requests.assert_most_succeeded()


async def witness(network, database):
    server = await database.next_client("insert logouts")
    with network.isolate(server):
        await network.run_for(2)


PROGRAM = Program(
    network=AsyncioNetwork,
    faults=Faults(
        kinds=("hang", "partition", "cut", "slow", "lossy", "clock"),
        members=SERVERS,
        up_to={"hang": 5, "partition": 15, "cut": 15, "slow": 1, "lossy": 0.3, "clock": 30},
    ),
    scenario=scenario,
    witness=witness,
)
