"""A Socket.IO server. As a script, it emits one event."""

import os

import socketio

from trio_gossip.contrib.socketio import AsyncGossipManager, GossipManager

OPTIONS = {"bind": "127.0.0.1:0", "join": [os.environ["SEED"]]}

sio = socketio.AsyncServer(async_mode="asgi", client_manager=AsyncGossipManager(**OPTIONS))
app = socketio.ASGIApp(sio)


@sio.event
async def hello(sid):
    await sio.enter_room(sid, "room")
    return (await sio.manager.start()).local.name


@sio.event
async def count(sid, number):
    for each in range(number):
        await sio.emit("said", bytes([each]), room="room")


@sio.event
async def ask(sid, other):
    return await sio.call("question", 20, to=other)


@sio.event
async def kick(sid, other):
    await sio.disconnect(other)


if __name__ == "__main__":
    GossipManager(write_only=True, **OPTIONS).emit("said", "script", room="room")
