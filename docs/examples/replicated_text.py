"""A FastAPI application whose workers share one pycrdt text."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI
from pycrdt import Doc, Text

from trio_gossip import open_member

doc = Doc[Text]()
text = doc.get("text", type=Text)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with open_member(bind="127.0.0.1", cluster="notes", env=True) as cluster:
        app.state.replica = await cluster.replicate(
            "notes", snapshot=doc.get_update, merge=doc.apply_update, required=False, timeout=3
        )
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/words/{word}")
async def prepend(word: str) -> str:
    before = doc.get_state()
    text.insert(0, f"{word} ")
    app.state.replica.publish(doc.get_update(before))
    return str(text)
