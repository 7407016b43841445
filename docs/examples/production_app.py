"""A FastAPI application with a migration, a singleton job, a confirmed write and probes."""

import asyncio
from contextlib import asynccontextmanager

import database  # your own module
from fastapi import Depends, FastAPI, HTTPException

from trio_gossip import ClusterStoppedError, UnavailableError, open_member


async def ship_orders():
    while True:
        shipping = asyncio.create_task(asyncio.wait_for(database.ship_next_order(), 5))
        try:
            await asyncio.shield(shipping)
        finally:
            await shipping  # a handover waits for this order
        await asyncio.sleep(1)


@asynccontextmanager
async def lifespan(app):
    # The database closes last, because the member's shutdown still needs it.
    async with database.connect(), open_member(env=True) as cluster:
        await cluster.run_once("schema-1", database.migrate, attempts=3, timeout=600)
        cluster.add_singleton("orders", ship_orders, sticky=True)
        app.state.cluster = cluster
        yield


app = FastAPI(lifespan=lifespan)


@app.get("/readyz")
async def require_ready():
    if not app.state.cluster.is_ready:
        raise HTTPException(503)


@app.get("/livez")
async def livez():
    try:
        app.state.cluster.members()  # raises only once the member has stopped
    except ClusterStoppedError:
        raise HTTPException(503) from None


@app.get("/flags/{name}", dependencies=[Depends(require_ready)])
async def get_flag(name: str):
    return app.state.cluster.shared.get_json(f"flag/{name}")


@app.put("/flags/{name}", dependencies=[Depends(require_ready)])
async def set_flag(name: str, on: bool):
    try:
        app.state.cluster.shared.set_json(f"flag/{name}", on)
        await app.state.cluster.confirm()
    except UnavailableError:
        raise HTTPException(503) from None
