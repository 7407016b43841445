"""The application's state, which follows the table in a push/pull on memberlist's wire.

A Go member calls its ``Delegate.LocalState`` in each exchange. A turn cannot call the program, so
here an exchange asks the state's owner for a snapshot, and goes on in the turn that supplies one.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.engine._streams.exchanges import Exchange, Streams
    from trio_gossip.engine._turn.state_owner import StateOwner


SendState: TypeAlias = "Callable[[bytes, bool], None]"
"""Continues an exchange. It gets the snapshot, and whether that is an outdated one."""


class UserState:
    """The exchanges that wait for a snapshot of the state."""

    def __init__(self, streams: Streams, owner: StateOwner) -> None:
        self.owner = owner
        self._streams = streams
        self._waiting: list[tuple[Exchange, SendState]] = []
        self.snapshot_bytes = 0
        """The size of the latest snapshot, which is the estimate for the next."""

    def await_snapshot(self, exchange: Exchange, send: SendState) -> None:
        """Call ``send`` with the state for this exchange, unless the exchange ends first."""
        if exchange.accepted and not self.owner.is_loaded:
            send(b"", False)  # a part of the state must not end the loading of the peer
            return
        self._waiting.append((exchange, send))
        self.owner.request_snapshot()

    def supply(self, snapshot: bytes, *, is_outdated: bool) -> None:
        self.snapshot_bytes = len(snapshot)
        waiting, self._waiting = self._waiting, []
        for exchange, send in waiting:
            self._streams.proceed(exchange, partial(send, snapshot, is_outdated))
