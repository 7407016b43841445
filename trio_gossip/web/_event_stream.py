"""The response of ``/stream``: a member's events and state changes as server-sent events."""

from __future__ import annotations

import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._api.cluster import observe_events
from trio_gossip._model.as_json import Record
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.in_parts import json_pieces
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip.web._event_records import readable_record, timed_record
from trio_gossip.web._json_response import send_pieces

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Iterator

    from starlette.types import Receive, Send

    from trio_gossip._api.cluster import Cluster
    from trio_gossip._runtime.state.watch import StateChange

KEEPALIVE_SECONDS: Final = 15.0
"""Interval between keepalives on an idle ``/stream`` response."""

_BATCH_SECONDS: Final = 0.01
"""Time that a state change waits for others to share its write."""

_BATCH_BYTES: Final = 16 * 1024
"""Size of keys and values at which a batch is sent without waiting any longer."""


async def send_event_stream(
    cluster: Cluster, receive: Receive, send: Send, *, is_readable: bool, has_payloads: bool
) -> None:
    """Send the response, until the client disconnects or the cluster stops.

    With ``is_readable``, each record passes through :func:`readable_record`. Without
    ``has_payloads``, messages are sent without their payloads.
    """
    headers = [
        (b"content-type", b"text/event-stream"),
        (b"cache-control", b"no-store"),
        (b"x-accel-buffering", b"no"),  # nginx would otherwise buffer the events
    ]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    async with ProtectedNursery() as nursery:
        # At the stop each task closes its end of the channel, and the last one ends the response.
        channel, waiting = trio.open_memory_channel[list[Record]](0)
        nursery.start_soon(_cancel_on_disconnect, receive, nursery.cancel_scope)
        nursery.start_soon(partial(_forward_events, cluster, channel, has_payloads=has_payloads))
        with suppress(LocalProtocolError):  # the wire protocol may not support state
            nursery.start_soon(_forward_changes, "state", cluster.state.changes(), channel.clone())
            nursery.start_soon(
                _forward_changes, "shared", cluster.shared.changes(), channel.clone()
            )
        await _send_all(waiting, send, is_readable=is_readable)
        nursery.cancel_scope.cancel()


async def _cancel_on_disconnect(receive: Receive, scope: trio.CancelScope) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass
    scope.cancel()


async def _forward_events(
    cluster: Cluster, channel: trio.MemorySendChannel[list[Record]], *, has_payloads: bool
) -> None:
    with observe_events(cluster) as events:
        async for event in events:
            await channel.send([timed_record(event, time.time(), has_payloads=has_payloads)])
    channel.close()


async def _forward_changes(
    plane: str,
    changes: AsyncIterator[StateChange],
    channel: trio.MemorySendChannel[list[Record]],
) -> None:
    # A stream begins with all keys, and a write for each would take most of a page's time to open.
    async for first in changes:
        batch = await _collect_batch(first, changes)
        await channel.send([_change_record(plane, change) for change in batch])
    channel.close()


async def _collect_batch(
    first: StateChange, changes: AsyncIterator[StateChange]
) -> list[StateChange]:
    """Return a change and those that closely follow it."""
    batch = [first]
    size = 0
    with trio.move_on_after(_BATCH_SECONDS):  # a cancelled read consumes no change
        async for change in changes:
            batch.append(change)
            size += len(change.key) + len(change.value or b"")
            if size >= _BATCH_BYTES:
                break
    return batch


def _change_record(plane: str, change: StateChange) -> Record:
    item = {"owner": change.owner, "key": change.key, "value": change.value}
    return {"event": "state_changed", "plane": plane, **item}


async def _send_all(
    waiting: trio.MemoryReceiveChannel[list[Record]], send: Send, *, is_readable: bool
) -> None:
    """Send each record as an event, and a comment whenever there is none for a while."""
    while True:
        pieces: Iterable[str] = [": still here\n\n"]
        with trio.move_on_after(KEEPALIVE_SECONDS):
            try:
                records = await waiting.receive()
            except trio.EndOfChannel:
                await send({"type": "http.response.body", "body": b""})
                return
            if is_readable:
                records = [readable_record(record) for record in records]
            pieces = _event_pieces(records)
        await send_pieces(send, pieces)


def _event_pieces(records: list[Record]) -> Iterator[str]:
    for record in records:
        yield "data: "
        yield from json_pieces(record)
        yield "\n\n"
