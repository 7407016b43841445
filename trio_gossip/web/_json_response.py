"""The sending of JSON that holds values, in parts between which the member keeps running."""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio
from starlette.responses import Response

from trio_gossip._model.in_parts import COMPACT, gather, json_pieces

if TYPE_CHECKING:
    from collections.abc import Iterable

    from starlette.types import Receive, Scope, Send

    from trio_gossip._model.as_json import Record


class ValuesResponse(Response):
    """A record as JSON. Its length is not known in advance, so it has no ``Content-Length``."""

    def __init__(self, record: Record) -> None:
        super().__init__()
        self._record = record

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        headers = [(b"content-type", b"application/json")]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        await send_pieces(send, json_pieces(self._record, COMPACT))
        await send({"type": "http.response.body", "body": b""})


async def send_pieces(send: Send, pieces: Iterable[str]) -> None:
    """Add text to the body of a response."""
    for part in gather(pieces):
        await send({"type": "http.response.body", "body": part.encode(), "more_body": True})
        await trio.lowlevel.checkpoint()  # in the response to HEAD, ``send`` never waits
