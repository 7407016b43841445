"""The application's state, which follows the table in a push/pull on memberlist's wire.

A Go member calls its ``Delegate.LocalState`` in each exchange. A turn cannot call the program, so
here an exchange asks the state's owner for a snapshot, and goes on in the turn that supplies one.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.engine._streams.exchanges import Exchange, Streams


class StateOwner(Protocol):
    """The replica that has the state. It is called within a turn, so it must not take one."""

    @property
    def is_loaded(self) -> bool:
        """Return whether the state is complete enough to end the loading of a peer."""
        ...

    def request_snapshot(self) -> None:
        """Have ``Engine.supply_state`` called soon."""
        ...

    def why_no_room(self) -> str | None:
        """Return why a peer's state would be lost here, or None if it would be merged."""
        ...

    def take_state(self, state: bytes) -> None:
        """Queue a peer's state, which is not empty, for merging."""
        ...


class UserState:
    """The exchanges that wait for a snapshot."""

    def __init__(self, streams: Streams, owner: StateOwner) -> None:
        self.owner = owner
        self._streams = streams
        self._waiting: list[tuple[Exchange, Callable[[bytes], None]]] = []
        self.snapshot_bytes = 0
        """The size of the latest snapshot, which is the estimate for the next."""

    def await_snapshot(self, exchange: Exchange, send: Callable[[bytes], None]) -> None:
        """Call ``send`` with the state for this exchange, unless the exchange ends first."""
        if exchange.accepted and not self.owner.is_loaded:
            send(b"")  # a part of the state must not end the loading of the peer that asks
            return
        self._waiting.append((exchange, send))
        self.owner.request_snapshot()

    def supply(self, snapshot: bytes) -> None:
        """Continue the exchanges that wait."""
        self.snapshot_bytes = len(snapshot)
        waiting, self._waiting = self._waiting, []
        for exchange, send in waiting:
            self._streams.proceed(exchange, partial(send, snapshot))
