"""Waiting for delivery on behalf of programs that may end without running exit handlers.

A job of a forking queue ends with ``os._exit``. It sends from synchronous code, or from an event
loop that stops before the job ends, as in ``async_to_sync``, ``asyncio.run`` and
``run_until_complete``. So the wait happens when a loop stops, which costs a server nothing.

Such a job's member does not leave unless it is closed first, so the others report it as failed.
"""

from __future__ import annotations

import asyncio
import weakref
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from trio_gossip import LocalProtocolError
from trio_gossip._api.blocking.own_loop import blocking_deliberately

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip import BlockingCluster
    from trio_gossip.contrib._losses import Losses

_by_loop: Final[weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, list[Delivery]]] = (
    weakref.WeakKeyDictionary()
)
"""The deliveries that each loop awaits when it stops. A loop is listed once it has been hooked."""


class Delivery:
    """The wait until the subscribers have what one member has published."""

    def __init__(self, cluster: BlockingCluster, losses: Losses) -> None:
        self.cluster = cluster
        self._losses = losses
        self._loop: weakref.ref[asyncio.AbstractEventLoop] | None = None
        """The loop that most recently registered this object."""

    def wait_now_or_after_loop(self) -> None:
        """Wait, or if an event loop is running in this thread, make it wait when it stops."""
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            loop = None
        if loop is None:
            self.wait()
        elif (
            self._loop is None or self._loop() is not loop
        ):  # only a loop's first message registers
            self._loop = weakref.ref(loop)
            _wait_at_stop(loop, self)

    def wait_for_loop(self) -> None:
        """Wait on behalf of a loop, which has to register again with its next message."""
        self._loop = None
        with blocking_deliberately():  # `stop` is called while the loop is still running
            self.wait()

    def wait(self) -> None:
        """Block until the subscribers have confirmed or stalled, or the member has stopped."""
        if not self.cluster.is_running:  # also in a forked child
            return
        with suppress(LocalProtocolError):  # the member has stopped, after a flush of its own
            if missing := self.cluster.flush_topics():
                text = "%s did not confirm messages, which were dropped or end with this process"
                self._losses.record("unconfirmed", text, ", ".join(missing))


def _wait_at_stop(loop: asyncio.AbstractEventLoop, delivery: Delivery) -> None:
    """Make a loop wait for a delivery when it is next stopped or closed."""

    def wait_and(method: Callable[[], None]) -> None:
        due = _by_loop[loop]
        _by_loop[loop] = []
        try:
            for registered in due:
                registered.wait_for_loop()
        finally:
            method()

    if loop not in _by_loop:
        # asyncio has no hook. A task can still send between `stop` and `close`.
        for name in ("stop", "close"):
            with suppress(AttributeError):  # a loop that is written in C may have no attributes
                setattr(loop, name, partial(wait_and, getattr(loop, name)))
    # Each delivery is listed once, and those of stopped members are dropped, so that the list of a
    # loop that never stops does not grow.
    others = [
        other
        for other in _by_loop.get(loop, ())
        if other is not delivery and other.cluster.is_running
    ]
    _by_loop[loop] = [delivery, *others]
