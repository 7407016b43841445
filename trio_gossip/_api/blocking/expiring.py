"""Expiring maps for threads and asyncio. Reads and writes never wait for the member's thread."""

# pyright: reportPrivateUsage=false

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, cast

from trio_gossip._api.blocking.reading import BlockingReading, WokenReading
from trio_gossip._api.expiring import ExpiringMap, ExpiringView
from trio_gossip._api.state import check_text
from trio_gossip._runtime.state.watch import StateChange
from trio_gossip._util.exports import named_in_errors

if TYPE_CHECKING:
    from trio_gossip._api.blocking.backends import Backend
    from trio_gossip._api.blocking.thread import ClusterThread


@named_in_errors("ExpiringMap")
class BlockingExpiring(ExpiringView[BlockingReading[StateChange]]):
    """See :class:`ExpiringMap`."""

    def __init__(self, thread: ClusterThread, inside: ExpiringMap, backend: Backend) -> None:
        super().__init__(inside._driver, inside._name, inside._ttl)
        self._thread = thread
        self._inside = inside
        self._backend = backend

    def flush(self, timeout: float | None = None) -> tuple[str, ...]:
        """See :meth:`ExpiringMap.flush`."""
        start = partial(self._thread.start, partial(self._inside.flush, timeout))
        return cast("tuple[str, ...]", self._backend.wait("ExpiringMap.flush", start))

    def _check_read(self, what: str, text: str) -> None:
        self._thread.check_running()  # after a stop or a fork, the copy gets no more updates
        if type(text) is not str:  # this saves each ordinary read a call
            check_text(what, text)

    def _write(self, key: str, value: bytes | None, ttl: float) -> bool:
        self._thread.check_running()
        was_set = self._maps.put(self._name, key, value, ttl, self._ttl)
        self._inside._push_soon(self._thread.soon)
        return was_set

    def _changes(self, prefix: str) -> BlockingReading[StateChange]:
        inside = self._thread.call(self._inside._changes, prefix)
        return WokenReading[StateChange](self._thread, inside, self._backend)
