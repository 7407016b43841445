"""Applications for real servers. Each worker process runs a member named after the process."""

import os

from trio_gossip import open_member


def arguments():
    return {"name": f"p{os.getpid()}", "bind": "127.0.0.1:0", "join": [os.environ["SEED"]]}


async def asgi(scope, receive, send):
    """Run a member for the lifespan of the ASGI application."""
    assert scope["type"] == "lifespan"
    await receive()
    async with open_member(**arguments()):
        await send({"type": "lifespan.startup.complete"})
        await receive()
    await send({"type": "lifespan.shutdown.complete"})
