"""RPC calls made on behalf of the ``ask`` command."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

import trio

from trio_gossip._control.wire import send_chunked
from trio_gossip._model.errors import GossipError, QuestionRefusedError
from trio_gossip.services._jobs.job import tag_text

if TYPE_CHECKING:
    from trio_gossip._api.cluster import Cluster
    from trio_gossip._control.wire import SendRow
    from trio_gossip._runtime.rpc.replies import Replies

_Failures: TypeAlias = dict[str, GossipError | None]
"""The error of each member that has not responded, or None if the time ran out."""


class _AskRequest(NamedTuple):
    """The call that a client asks for, without its target.

    Attributes:
        seconds: The timeout.
    """

    handler: str
    payload: bytes
    seconds: int


async def ask_members(cluster: Cluster, arguments: Sequence[Any], send_row: SendRow) -> None:
    """Call one member or all with a tag, streaming each response and finally each failure.

    The ``arguments`` are whether the target is a tag; the target, which is a member's name, a tag
    or a mapping of tags; and the fields of an ``_AskRequest``.
    """
    is_tag, target, *fields = arguments
    request = _AskRequest(*fields)
    deadline = trio.current_time() + request.seconds
    if is_tag:
        failures = await _ask_all(cluster, target, request, deadline, send_row)
    else:
        failures = await _ask_one(cluster, target, request, deadline, send_row)
    for name, error in failures.items():
        if error is None:
            await send_row((name, f"{name}: no response within {request.seconds} s"))
        else:
            await send_row((name, str(error)))


async def _ask_all(
    cluster: Cluster,
    tag: Mapping[str, str] | str,
    request: _AskRequest,
    deadline: float,
    send_row: SendRow,
) -> _Failures:
    """Call all members with the tag, and send each response as it arrives."""
    try:
        async with cluster.ask_all(tag, request.handler, request.payload) as replies:
            # A copy, because a response may arrive and still not be read in time.
            unsent = dict(replies.missing)
            while reply := await _next_reply(replies, deadline):
                name, response = reply
                del unsent[name]
                await send_chunked(send_row, response, name)
            failures = {name: replies.missing.get(name) for name in unsent}
    except GossipError as error:  # no request was sent
        return {tag_text(tag): error}
    return failures


async def _ask_one(
    cluster: Cluster, name: str, request: _AskRequest, deadline: float, send_row: SendRow
) -> _Failures:
    response = None
    try:
        with trio.CancelScope(deadline=deadline):
            response = await cluster.ask(name, request.handler, request.payload)
    except GossipError as error:
        if isinstance(error, QuestionRefusedError) and error.reason == "unsupported":
            # A handler that yields refuses a plain call in this way.
            return await _stream_from_one(cluster, name, request, send_row)
        return {name: error}
    if response is None:
        return {name: None}
    await send_chunked(send_row, response, name)
    return {}


async def _stream_from_one(
    cluster: Cluster, name: str, request: _AskRequest, send_row: SendRow
) -> _Failures:
    """Call a handler that yields, and send each of its items as a response."""
    try:
        async with cluster.stream(
            name, request.handler, request.payload, timeout=request.seconds
        ) as items:
            async for item in items:
                await send_chunked(send_row, item, name)
    except GossipError as error:
        return {name: error}
    return {}


async def _next_reply(replies: Replies, deadline: float) -> tuple[str, bytes] | None:
    """Return the next member and its response, or None if there is none before the deadline."""
    with trio.CancelScope(deadline=deadline):
        return await anext(replies, None)
    return None
