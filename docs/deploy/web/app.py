"""A FastAPI application in which every uvicorn worker is a cluster member."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI, Response

from trio_gossip import ClusterStoppedError, open_member


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with open_member(env=True) as cluster:  # each worker gets a name of its own
        app.state.cluster = cluster
        yield


app = FastAPI(lifespan=lifespan)


@app.get("/readyz")
async def readyz() -> Response:
    return Response(status_code=200 if app.state.cluster.is_ready else 503)


@app.get("/livez")
async def livez() -> Response:
    try:
        app.state.cluster.members()  # works whether or not the member is ready
    except ClusterStoppedError:  # uvicorn keeps a worker whose member an error has stopped
        return Response(status_code=503)
    return Response()


@app.get("/members")
async def members() -> list[str]:
    return sorted(member.name for member in app.state.cluster.members())
