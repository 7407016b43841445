"""A chat with rooms and a list of who is online: uvicorn chat:app --workers 3"""

import asyncio
import os
import socket
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Annotated

from fastapi import FastAPI, Query, WebSocket, WebSocketDisconnect, WebSocketException, status
from fastapi.responses import FileResponse

from trio_gossip import Gap, open_member

TEXT_MAX = 2000
Name = Annotated[str, Query(min_length=1, max_length=32)]


@asynccontextmanager
async def lifespan(_app):
    name = f"{socket.gethostname()}-{os.getpid()}"
    bind, seeds = os.getenv("CHAT_BIND", "127.0.0.1"), os.getenv("CHAT_SEEDS", "").split()
    async with open_member(
        name, bind, join=seeds, cluster="chat", control=True, env=True
    ) as cluster:
        yield {"cluster": cluster}


app = FastAPI(lifespan=lifespan)


@app.get("/")
async def page():
    return FileResponse(Path(__file__).with_name("chat.html"))


async def send_messages(websocket, messages):
    async for item in messages:
        if isinstance(item, Gap):
            await websocket.send_json({"notice": "Some messages may be missing here."})
        else:
            with suppress(ValueError):  # another program has published something that is not JSON
                await websocket.send_json({"message": item.json()})
        await asyncio.sleep(0)  # lets the server notice a disconnect during a burst


async def send_online(websocket, changes):
    async for present in changes:
        await websocket.send_json({"online": sorted({each.who for each in present})})


@app.websocket("/ws")
async def chat(websocket: WebSocket, room: Name, user: Name):
    if not (room + user).isprintable():
        raise WebSocketException(status.WS_1008_POLICY_VIOLATION)
    cluster, topic = websocket.state.cluster, f"chat/{room}"
    with (
        cluster.subscribe(topic, gaps=True) as messages,
        cluster.presence.enter(room, user),
        cluster.presence.changes(room) as changes,
    ):
        await websocket.accept()
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(send_messages(websocket, messages))
                tasks.create_task(send_online(websocket, changes))
                while (event := await websocket.receive())["type"] == "websocket.receive":
                    if 0 < len(text := event.get("text") or "") <= TEXT_MAX:
                        cluster.publish_json(topic, {"user": user, "text": text})
                    else:
                        await websocket.send_json({"notice": f"Send 1 to {TEXT_MAX} characters."})
                raise WebSocketDisconnect  # cancels both tasks
        except ExceptionGroup as errors:
            if not errors.subgroup(WebSocketDisconnect):  # after that, other sends may fail too
                raise
