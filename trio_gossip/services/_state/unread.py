"""The wait for a store that could not be read, and so may hold anything.

A member that awaits one is not ready, even while it is alone and so not behind. This has no time
limit. The state is the :class:`Awaited`, and an input without a row leaves it as it is::

    state       input                  condition                                    next state
    ----------  ---------------------  -------------------------------------------  ----------
    any         on_own_unreadable()    always                                       OWN_STORE
    NO_STORE    on_peer_unread()       this member has no shared record or          PEER_STORE
                                       finished job, and is in its first join or
                                       YOUNG_SECONDS
    OWN_STORE   on_own_read()          always                                       NO_STORE
    PEER_STORE  on_member_gone()       it is that peer, or this member              NO_STORE
    PEER_STORE  on_caught_up()         with that peer                               NO_STORE
    any         on_caught_up()         with any peer, and it has proof of history   NO_STORE

Proof that the cluster has kept its history is a finished once-only job, or shared state from before
the member's own start. Newer records are no proof, because the member may have written them itself.
Nor is the record of a schedule, because even an empty cluster creates one.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final, Protocol

YOUNG_SECONDS: Final = 60.0
"""Seconds after its start during which a member begins to wait for a peer's unread store."""


class Awaited(Enum):
    """Whose store a member waits for."""

    NO_STORE = auto()
    OWN_STORE = auto()
    PEER_STORE = auto()


class Holdings(Protocol):
    """The queries about a member's data that decide whether it can do without a store."""

    def is_blank(self) -> bool:
        """Return whether the member has no shared record and no finished once-only job."""
        ...

    def is_supplied(self, age: float) -> bool:
        """Return whether it holds more than new members have written, in state of this age."""
        ...


class UnreadStore:
    """The state of one member. Others read its attributes, and never assign them.

    Attributes:
        peer: The owner of the store in the state ``PEER_STORE``, and otherwise None.
    """

    def __init__(self, holdings: Holdings) -> None:
        self._holdings = holdings
        self.awaited = Awaited.NO_STORE
        self.peer: str | None = None

    @property
    def is_awaited(self) -> bool:
        return self.awaited is not Awaited.NO_STORE

    def on_own_unreadable(self) -> None:
        """Wait for the local store, which could not be read before the start."""
        self._enter(Awaited.OWN_STORE)

    def on_own_read(self) -> bool:
        """Stop waiting for the local store, and return whether it was awaited."""
        if self.awaited is not Awaited.OWN_STORE:
            return False
        self._enter(Awaited.NO_STORE)
        return True

    def on_peer_unread(self, peer: str, *, is_joining: bool, uptime: float) -> bool:
        """Handle the news of an active peer's unread store, and return whether a wait begins."""
        # One bad disk must not stop a running cluster that has never stored anything.
        is_new = is_joining or uptime < YOUNG_SECONDS
        if self.is_awaited or not is_new or not self._holdings.is_blank():
            return False
        self._enter(Awaited.PEER_STORE, peer)
        return True

    def on_member_gone(self, name: str, *, is_local: bool) -> None:
        """Give up a peer's store, which can only arrive while both members are active."""
        if self.awaited is Awaited.PEER_STORE and (is_local or name == self.peer):
            self._enter(Awaited.NO_STORE)

    def on_caught_up(self, peer: str, age: float) -> None:
        """Handle the arrival of all records of a settled peer, whose state has this age."""
        # A settled peer has read its own store. But an empty peer proves nothing about another
        # store, which only state from before this member's start replaces.
        if self.is_awaited and (peer == self.peer or self._holdings.is_supplied(age)):
            self._enter(Awaited.NO_STORE)

    def _enter(self, awaited: Awaited, peer: str | None = None) -> None:
        self.awaited = awaited
        self.peer = peer
