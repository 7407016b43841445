"""The two parts of the start of an adapter's own member: a request's, and the program's."""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Final

import trio

from trio_gossip._api.blocking.backends import AsyncioBackend

if TYPE_CHECKING:
    from trio_gossip import BlockingCluster, Cluster
    from trio_gossip._api.blocking.bridge import PendingCall

REQUEST_SECONDS: Final = 2.0
"""Maximum time in seconds that a request waits for the start, unless ``start_timeout`` is given.
An adapter reads no shared keys, so only a program that takes the member waits longer.
"""


class RestOfStart:
    """The wait for the cluster's keys that a request has skipped. Any thread or loop may wait.

    It ends at the monotonic time ``deadline``, even without the keys.
    """

    def __init__(self, cluster: BlockingCluster, deadline: float) -> None:
        self._cluster = cluster
        self._deadline = deadline
        self._has_keys = False

    def wait(self) -> None:
        """Block until the member has its keys, is the first, or has run out of time."""
        if self._is_pending():
            self._cluster._backend.wait("start", self._begin)

    async def wait_async(self) -> None:
        """Wait as :meth:`wait` does, but without a thread, because many handlers may be waiting."""
        if self._is_pending():
            await AsyncioBackend().wait("start", self._begin)

    def _is_pending(self) -> bool:
        return not self._has_keys and time.monotonic() < self._deadline

    def _begin(self) -> PendingCall[None]:
        return self._cluster._thread.start(self._wait_for_keys, self._cluster._inside)

    async def _wait_for_keys(self, member: Cluster[Any]) -> None:
        # A timeout needs no warning, because the request's part has logged one.
        with trio.move_on_after(max(self._deadline - time.monotonic(), 0.0)):
            await member._driver.features.key_gate.wait()
            if (store := member._driver.features.store) is not None:
                await store.refresh()  # an old worker may have saved its last writes meanwhile
            self._has_keys = True
