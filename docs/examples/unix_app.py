"""A FastAPI application whose members talk over Unix sockets, with encryption."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from fastapi import FastAPI
from unix_transport import open_unix_transport

from trio_gossip import open_member


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    name = os.environ["MEMBER"]
    transport = partial(open_unix_transport, f"sockets/{name}")
    async with open_member(
        name, transport=transport, join=["a", "b"], keyring="cluster.keys"
    ) as cluster:
        app.state.cluster = cluster
        yield


app = FastAPI(lifespan=lifespan)


@app.get("/members")
async def members() -> list[str]:
    return sorted(member.name for member in app.state.cluster.members())
