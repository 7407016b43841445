"""A FastAPI application whose workers share one pycrdt text."""

import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI
from pycrdt import Doc, Text

from trio_gossip import open_member


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    # Writers that share an id lose each other's edits. 53 bits need pycrdt 0.14 or later.
    doc = Doc[Text](client_id=secrets.randbits(53))
    app.state.text = doc.get("text", type=Text)
    async with open_member(bind="127.0.0.1", cluster="notes", env=True) as cluster:
        app.state.replica = await cluster.replicate(
            "notes", snapshot=doc.get_update, merge=doc.apply_update, required=False, timeout=3
        )
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/words/{word}")
async def prepend(word: str) -> str:
    text: Text = app.state.text
    # An observer gets just this edit, whereas `get_update(state)` repeats all earlier deletions.
    deltas: list[bytes] = []
    observer = text.doc.observe(lambda event: deltas.append(event.update))
    try:
        text.insert(0, f"{word} ")
    finally:
        text.doc.unobserve(observer)
    for delta in deltas:
        app.state.replica.publish(delta)
    return str(text)
