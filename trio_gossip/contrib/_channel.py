"""One channel of the channel layer: its name, its queue, and the waking of its receivers.

A name has the form ``prefix.token!random``. The token identifies the member that owns the channel.
"""

from __future__ import annotations

import hashlib
import weakref
from collections import deque
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING

import attrs

from trio_gossip._util.time_slice import TimeSlice

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Iterable


@lru_cache(maxsize=4096)
def token_of(member: str) -> str:
    """Return the token that identifies a member in channel names, which allow few characters."""
    return hashlib.sha256(member.encode()).hexdigest()[:16]


def owner_of(channel: str) -> str:
    """Return the token of the member that owns a channel."""
    prefix_and_token, _, _ = channel.partition("!")
    _, _, token = prefix_and_token.rpartition(".")
    return token


class HeldName(str):
    """A channel's name as its creator got it. The channel stays open while this object exists."""

    __slots__ = ("__weakref__",)

    def __str__(self) -> str:
        return self  # and not a copy, which would not keep the channel open

    def __reduce__(self) -> tuple[type[str], tuple[str]]:
        """Pickle and copy the name as a plain string."""
        return str, (super().__str__(),)


@attrs.define(eq=False, weakref_slot=False)
class LocalChannel:
    """A channel that this process reads. The router's lock protects it.

    Attributes:
        name: A plain copy of the name, which does not keep the channel open.
        held: A weak reference to the name that its creator got.
        capacity: The maximum number of unread messages.
        queue: The unread messages, oldest first, each as its time of expiry and its body. A plain
            tuple is faster to build for each message than a named one.
        size: The total size of the bodies, in bytes.
        receivers: The number of calls of ``receive`` in progress.
        groups: The groups that the channel belongs to.
        waiters: The futures on which those calls wait for a message.
        time_slice: Tells when those calls have to let their loop turn.
    """

    name: str
    held: weakref.ref[HeldName]
    capacity: int
    queue: deque[tuple[float, bytes]] = attrs.Factory(deque[tuple[float, bytes]])
    size: int = 0
    receivers: int = 0
    groups: set[str] = attrs.Factory(set[str])
    waiters: list[asyncio.Future[None]] = attrs.Factory(list["asyncio.Future[None]"])
    time_slice: TimeSlice = attrs.Factory(TimeSlice)

    def pop(self) -> bytes:
        """Remove and return the body of the oldest message."""
        _, body = self.queue.popleft()
        self.size -= len(body)
        return body


def wake(waiters: Iterable[asyncio.Future[None]]) -> None:
    """Wake receivers from any thread, with one call for each event loop."""
    by_loop: dict[asyncio.AbstractEventLoop, list[asyncio.Future[None]]] = {}
    for waiter in waiters:
        by_loop.setdefault(waiter.get_loop(), []).append(waiter)
    for loop, futures in by_loop.items():
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(_resolve, futures)


def _resolve(futures: list[asyncio.Future[None]]) -> None:
    for future in futures:
        if not future.done():  # its receiver may have been cancelled meanwhile
            future.set_result(None)
