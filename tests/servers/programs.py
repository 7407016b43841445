"""Programs for servers. Each of their processes is a member that is named after it."""

import os

from trio_gossip import open_member, start_member


def arguments():
    return {"name": f"p{os.getpid()}", "bind": "127.0.0.1:0", "join": [os.environ["SEED"]]}


async def asgi(scope, receive, send):
    """A member while it serves."""
    assert scope["type"] == "lifespan"
    await receive()
    async with open_member(**arguments()):
        await send({"type": "lifespan.startup.complete"})
        await receive()
    await send({"type": "lifespan.shutdown.complete"})


def wsgi(environ, respond):
    """A member from its first request on."""
    start_member(**arguments())
    respond("200 OK", [])
    return [b""]
