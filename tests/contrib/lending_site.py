"""A server whose Socket.IO, revoked tokens and cron job share one member in each worker."""

import os
from contextlib import asynccontextmanager
from importlib import metadata

import socketio
from starlette.applications import Starlette
from starlette.routing import Mount

from trio_gossip import open_member
from trio_gossip.contrib.socketio import AsyncGossipManager

manager = AsyncGossipManager()
sio = socketio.AsyncServer(async_mode="asgi", client_manager=manager)


@asynccontextmanager
async def lifespan(app):
    async with open_member(bind="127.0.0.1:0", join=[os.environ["SEED"]]) as cluster:
        await manager.start(cluster)
        await cluster.wait_ready()
        app.state.name = cluster.local.name
        app.state.revoked = cluster.expiring("revoked", ttl=3600)
        cluster.add_cron("tick", "* * * ? * *", tick)
        yield


async def tick():
    await sio.emit("tick", app.state.name)


@sio.event
async def hello(sid):
    await sio.enter_room(sid, "room")
    return {
        "member": app.state.name,
        "adapter": (await manager.start()).local.name,
        "version": metadata.version("python-socketio"),
    }


@sio.event
async def revoke(sid, token):
    app.state.revoked.set_json(token, True)
    late = await app.state.revoked.flush()
    await sio.emit("revoked", token, room="room")
    return list(late)


@sio.event
async def is_revoked(sid, token):
    return app.state.revoked.get_json(token, default=False)


@sio.event
async def ask(sid, other):
    return await sio.call("question", 20, to=other)


app = Starlette(routes=[Mount("/", socketio.ASGIApp(sio))], lifespan=lifespan)
