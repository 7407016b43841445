"""A FastAPI application whose worker processes are cluster members."""

from contextlib import asynccontextmanager

from fastapi import FastAPI, HTTPException
from fastapi.responses import JSONResponse

from trio_gossip import UnavailableError, open_member


@asynccontextmanager
async def lifespan(app):
    async with open_member(bind="127.0.0.1", cluster="shop", env=True) as cluster:
        app.state.cluster = cluster
        yield


app = FastAPI(lifespan=lifespan)


@app.get("/shorten/{text}")
async def shorten(text: str):
    cluster = app.state.cluster
    try:
        return {"short": await cluster.ask_any_json("role=worker", "shorten", text, timeout=5)}
    except UnavailableError as error:
        raise HTTPException(503, "no worker is available") from error


@app.get("/flags/{name}")
async def get_flag(name: str):
    return {name: app.state.cluster.shared.get_json(f"flag/{name}")}


@app.exception_handler(UnavailableError)
async def unavailable(_request, _error):
    return JSONResponse({"detail": "try again later"}, status_code=503)
