"""A FastAPI application in which every uvicorn worker is a cluster member."""

import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI

from trio_gossip import open_member


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with open_member(
        f"{socket.gethostname()}-{os.getpid()}",  # each worker needs a unique name
        os.environ.get("TRIO_GOSSIP_BIND", "0.0.0.0"),  # noqa: S104 - other hosts must reach it
        join=os.environ["TRIO_GOSSIP_JOIN"].split(),
        keyring=os.environ.get("TRIO_GOSSIP_KEYRING"),
    ) as cluster:
        app.state.cluster = cluster
        yield


app = FastAPI(lifespan=lifespan)


@app.get("/members")
async def members() -> list[str]:
    return sorted(member.name for member in app.state.cluster.members())
