"""The exchanges that a replica on memberlist's wire opens, beside the periodic ones."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import GossipError, RemoteProtocolError
from trio_gossip._model.members import MemberState
from trio_gossip._runtime.replicas.peers import BasePeers
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip.services._replicas.search import Goal, NoStatus, Search
from trio_gossip.services._replicas.wire import Status

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip._runtime.host import DriverHost

_EXCHANGES_MAX: Final = 3
"""Number of exchanges that a search has open at most, since each may carry two whole states."""

_NEXT_PEER_SECONDS: Final = 1.0
"""Seconds for which a search waits for an exchange before it also opens the next."""


class DelegatePeers(BasePeers):
    """The other members. The only question that they take is a push/pull.

    Attributes:
        last_error: Why the last exchange that failed did so, or an empty string.
    """

    def __init__(self, host: DriverHost) -> None:
        super().__init__(host)
        self.last_error = ""
        self._rng = random.Random(host.config.seed)

    def ranked(self) -> list[str]:
        """Return the active peers in a random order, with the suspects last."""
        local = self._host.config.name
        peers = [member for member in self._host.engine.members() if member.name != local]
        self._rng.shuffle(peers)
        peers.sort(key=lambda member: member.state is MemberState.SUSPECT)
        return [member.name for member in peers]

    async def search(self, peers: Sequence[str], goal: Goal) -> Search:
        """Give peers this member's state, in order, until one replies with its own."""
        search, _ = await self.fetch(peers, goal)
        return search

    async def fetch(self, peers: Sequence[str], goal: Goal) -> tuple[Search, bytes]:
        """Do the same as :meth:`search`, and also return the state of the peer that was found."""
        search = Search(peers, goal)
        states: dict[str | None, bytes] = {}
        slots = trio.Semaphore(_EXCHANGES_MAX)

        async def ask(peer: str, step: trio.CancelScope) -> None:
            status, states[peer] = await self.exchange(peer)
            search.record(peer, status)
            slots.release()
            step.cancel()
            if search.found is not None:
                nursery.cancel_scope.cancel()

        async with ProtectedNursery() as nursery:
            for peer in peers:
                await slots.acquire()
                with trio.CancelScope() as step:
                    nursery.start_soon(ask, peer, step)
                    await trio.sleep(_NEXT_PEER_SECONDS)
        return search, states.get(search.found, b"")

    async def exchange(self, peer: str) -> tuple[Status | NoStatus, bytes]:
        """Run a push/pull with a peer, and return what that shows of it, and its state."""
        try:
            state = await self._host.command(self._host.engine.exchange_state, peer)
        except GossipError as error:
            self.last_error = str(error)
            # A refusal has only a text here. A drain waits for a peer that is busy, but for no
            # other that refuses, such as one that leaves too.
            is_final = isinstance(error, RemoteProtocolError) and "try later" not in str(error)
            return NoStatus.LEAVING if is_final else NoStatus.SILENT, b""
        assert isinstance(state, bytes)
        return Status.HOLDING if state else Status.ABSENT, state
