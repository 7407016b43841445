"""Applications for real servers. Each worker process runs a member named after the process."""

import asyncio
import os
import threading
import time

from trio_gossip import open_member, start_member

SLOW_SECONDS = 1.5
"""A duration longer than a server takes to stop when it does not drain."""

FIRST_REQUEST = threading.Lock()


def arguments():
    return {"name": f"p{os.getpid()}", "bind": "127.0.0.1:0", "join": [os.environ["SEED"]]}


async def asgi(scope, receive, send):
    """Run a member for the lifespan of the ASGI application."""
    assert scope["type"] == "lifespan"
    await receive()
    async with open_member(**arguments()) as cluster:

        @cluster.answers("slow")
        async def slow(_):
            cluster.shared.set(cluster.local.name, b"begun")
            await asyncio.sleep(SLOW_SECONDS)
            return b"done"

        await send({"type": "lifespan.startup.complete"})
        await receive()
    await send({"type": "lifespan.shutdown.complete"})


def wsgi(environ, respond):
    """Serve a request, starting the member on the first request."""
    cluster = start_member(**arguments())

    def slow(_):
        cluster.shared.set(cluster.local.name, b"begun")
        time.sleep(SLOW_SECONDS)
        return b"done"

    if FIRST_REQUEST.acquire(blocking=False):
        cluster.answers("slow")(slow)
    respond("200 OK", [])
    return [b""]
