"""A Socket.IO server that lists the users of a room across all its workers."""

from contextlib import ExitStack

import socketio

from trio_gossip.contrib.socketio import AsyncGossipManager

manager = AsyncGossipManager(cluster="shop")
sio = socketio.AsyncServer(async_mode="asgi", client_manager=manager)
app = socketio.ASGIApp(sio)
entries = {}  # by session id


@sio.event
async def join(sid, room, user):
    cluster = await manager.start()
    if manager.is_connected(sid, "/"):  # disconnect may have run first
        entries.setdefault(sid, ExitStack()).enter_context(cluster.presence.enter(room, user))
        await sio.enter_room(sid, room)


@sio.event
async def who(_sid, room):
    cluster = await manager.start()
    return sorted({entry.who for entry in cluster.presence.list(room)})


@sio.event
async def disconnect(sid):
    entries.pop(sid, ExitStack()).close()
