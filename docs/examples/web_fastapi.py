"""Each worker of a FastAPI program is a member: uvicorn web_fastapi:app --workers 2"""

import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI

from trio_gossip import open_member


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    name = f"{socket.gethostname()}-{os.getpid()}"  # each worker has one of its own
    async with open_member(name, join=["10.0.0.2"]) as cluster:
        app.state.cluster = cluster
        yield


app = FastAPI(lifespan=lifespan)


@app.get("/members")
async def members() -> list[str]:
    return [member.name for member in app.state.cluster.members()]


@app.get("/shorten/{text}")
async def shorten(text: str) -> str:
    answer = await app.state.cluster.ask_any("role=worker", "shorten", text.encode())
    return answer.decode()
