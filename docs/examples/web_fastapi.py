"""A FastAPI application for several hosts, which join through the seeds 10.0.0.2 and 10.0.0.3.

Give every host the same key, in TRIO_GOSSIP_KEY.
"""

import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI

from trio_gossip import open_member


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    name = f"{socket.gethostname()}-{os.getpid()}"  # unique for each worker process
    async with open_member(name, join=["10.0.0.2", "10.0.0.3"], env=True) as cluster:
        app.state.cluster = cluster
        yield


app = FastAPI(lifespan=lifespan)


@app.get("/members")
async def members() -> list[str]:
    return [member.name for member in app.state.cluster.members()]


@app.get("/shorten/{text}")
async def shorten(text: str) -> str:
    response = await app.state.cluster.ask_any("role=worker", "shorten", text.encode(), timeout=5)
    return response.decode()
