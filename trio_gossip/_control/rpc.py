"""RPC calls made on behalf of the ``ask`` command, and chunking of long responses."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

import trio

from trio_gossip._model.errors import GossipError, QuestionRefusedError

if TYPE_CHECKING:
    from trio_gossip._api.cluster import Cluster
    from trio_gossip._control.wire import SendRow
    from trio_gossip._runtime.rpc.replies import Replies

_CHUNK_BYTES: Final = 65_536


async def ask_members(cluster: Cluster, arguments: Sequence[Any], send_row: SendRow) -> None:
    """Call one member or all with a tag, streaming each response and finally each failure.

    Args:
        cluster: The calling member.
        arguments: A flag that the target is a tag; the tag or member name; the RPC name; the
            payload; and the timeout in seconds.
        send_row: Sends a row to the client.
    """
    question: str
    payload: bytes
    to_all, target, question, payload, seconds = arguments
    until = trio.current_time() + seconds
    missing: dict[str, GossipError | None] = {target: None}
    if to_all:
        try:
            async with cluster.ask_all(target, question, payload) as replies:
                missing = dict.fromkeys(replies.missing)
                while reply := await _next(replies, until):
                    del missing[reply[0]]
                    await send_chunked(send_row, reply[1], reply[0])
                missing = {name: replies.missing.get(name) for name in missing}
        except GossipError as error:  # no request was sent
            missing = {target: error}
    else:
        answer = None
        try:
            with trio.CancelScope(deadline=until):
                answer = await cluster.ask(target, question, payload)
        except GossipError as error:
            missing[target] = error
            if isinstance(error, QuestionRefusedError) and error.reason == "unsupported":
                missing = await _stream(cluster, arguments, send_row)  # the handler may yield
        if answer is not None:
            missing.clear()
            await send_chunked(send_row, answer, target)
    for name, why in missing.items():
        await send_row((name, str(why or f"{name}: no response within {seconds} s")))


async def _stream(
    cluster: Cluster, arguments: Sequence[Any], send_row: SendRow
) -> dict[str, GossipError | None]:
    """Send each item of a stream as a response. Return the member with its error, if it has one."""
    question: str
    payload: bytes
    _, target, question, payload, seconds = arguments
    try:
        async with cluster.stream(target, question, payload, timeout=seconds) as items:
            async for item in items:
                await send_chunked(send_row, item, target)
    except GossipError as error:
        return {target: error}
    return {}


async def _next(replies: Replies, until: float) -> tuple[str, bytes] | None:
    """Return the next response, or None if there is none before the deadline ``until``."""
    with trio.CancelScope(deadline=until):
        return await anext(replies, None)
    return None


async def send_chunked(send_row: SendRow, data: bytes, *prefix: str) -> None:
    """Send bytes of any length, as rows of ``prefix``, a chunk, and a flag for the last chunk."""
    for start in range(0, len(data) or 1, _CHUNK_BYTES):
        end = start + _CHUNK_BYTES
        await send_row((*prefix, data[start:end], end >= len(data)))
