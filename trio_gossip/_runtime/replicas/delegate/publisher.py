"""Sending deltas on memberlist's wire: by gossip if they are short, and otherwise over streams."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import (
    ClusterStoppedError,
    GossipError,
    LocalProtocolError,
    LocalUnavailableError,
)
from trio_gossip._runtime.flush import SILENCE_SECONDS
from trio_gossip.services._replicas.backlog import Backlog
from trio_gossip.services._topics.wire import PAYLOAD_BYTES_MAX

if TYPE_CHECKING:
    from trio_gossip._runtime.drain import Draining
    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.replicas.delegate.peers import DelegatePeers

GOSSIPED_DELTA_BYTES: Final = 700
"""Size of the largest delta that is gossiped on memberlist's wire. A longer one is sent to each
peer over a stream. Alertmanager has the same rule, and passes no longer message on.
"""

_STREAMS_MAX: Final = 32
"""Number of peers to which a long delta is on its way at most. The others wait."""


class Publisher:
    """The deltas of this member. Whatever it fails to deliver, a later push/pull repairs."""

    def __init__(self, host: DriverHost, peers: DelegatePeers, draining: Draining) -> None:
        self._host = host
        self._peers = peers
        self._draining = draining
        self._unsent: dict[str, Backlog] = {}
        """The long deltas for each peer that has a task. A slow peer thus delays no other."""
        self._overrun = set[str]()
        """The peers for which a delta has found no room."""
        self._streams = trio.Semaphore(_STREAMS_MAX)

    @trio.lowlevel.enable_ki_protection  # a queue without its task would never be sent
    def publish(self, delta: bytes) -> None:
        """See :meth:`.Replica.publish`."""
        host = self._host
        host.own_thread.check()
        if host.stopped:
            raise ClusterStoppedError
        if host.engine.is_leaving:
            raise LocalUnavailableError("this member has left")
        limit = min(PAYLOAD_BYTES_MAX, host.config.message_bytes_max)
        if not 0 < len(delta) <= limit:
            raise LocalProtocolError(
                f"a delta on memberlist's wire has 1 to {limit} bytes, not {len(delta)}"
            )
        if self._is_gossiped(delta):
            host.turn(host.engine.broadcast_admitted, delta, None)
        else:
            for peer in self._peers.ranked():
                self._queue(peer, delta)

    def _is_gossiped(self, delta: bytes) -> bool:
        if len(delta) > GOSSIPED_DELTA_BYTES:
            return False
        return self._host.engine.messaging.certain_cost(delta) is not None  # packets may be small

    def _queue(self, peer: str, delta: bytes) -> None:
        if peer not in self._unsent:
            self._unsent[peer] = Backlog()
            self._host.nursery.start_soon(self._send_all, peer)
        if not self._unsent[peer].add(delta):
            self._host.bump("replica_backlog_full")
            self._overrun.add(peer)

    async def _send_all(self, peer: str) -> None:
        while self._unsent[peer]:
            async with self._streams:
                await self._send_next(peer)
        del self._unsent[peer]
        self._draining.wake()

    async def _send_next(self, peer: str) -> None:
        if peer in self._overrun:  # the state has every delta that is queued or was dropped
            self._overrun.remove(peer)
            self._unsent[peer] = Backlog()
            await self._peers.exchange(peer)
            return
        try:
            await self._host.command(
                self._host.engine.send_reliable, peer, self._unsent[peer].pop()
            )
        except GossipError:  # the peer is out of reach, or takes no messages
            self._overrun.discard(peer)
            self._unsent[peer] = Backlog()

    async def flush(self) -> None:
        """Give the long deltas some time to arrive. A hand-over covers the rest."""
        with trio.move_on_after(SILENCE_SECONDS):
            await self._draining.wait_until(lambda: not self._unsent)
