"""A holder's exchanges of snapshots, which repair what the deltas have missed."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import CallTimeoutError, LocalProtocolError
from trio_gossip._runtime.replicas.peers import UnreachedError
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip.services._replicas.repairs import GATHER_SECONDS
from trio_gossip.services._replicas.search import NoStatus, Search
from trio_gossip.services._replicas.wire import Verb, announcement_topic

if TYPE_CHECKING:
    from trio_gossip._runtime.replicas.peers import Peers
    from trio_gossip._runtime.replicas.program import Program
    from trio_gossip._runtime.topics.hub import Hub
    from trio_gossip.services._replicas.loading import Loaded
    from trio_gossip.services._replicas.repairs import DueExchange, Repairs

GREETINGS_MAX: Final = 10
"""Maximum attempts to tell another member to repair a replica. After that, it is left to
the other holders' greetings and to the periodic exchange.
"""

_FAILED: Final = "could not exchange snapshots"


class Repairer:
    """The task that performs the exchanges of a :class:`.Repairs`, and sends greetings."""

    def __init__(self, program: Program, peers: Peers, hub: Hub, repairs: Repairs) -> None:
        self._program = program
        self._peers = peers
        self._hub = hub
        self._repairs = repairs
        self._sleep = trio.CancelScope()
        self._greetings: ProtectedNursery | None = None
        """Runs the greetings. It is None while the member loads or drains."""
        self._being_greeted = set[str]()

    def request(self) -> None:
        """Have a repair start soon."""
        self._repairs.request(trio.current_time())
        self._sleep.cancel()

    def on_announcement(self, peer: str) -> None:
        """Have a pull from a peer start soon."""
        self._repairs.on_announcement(peer, trio.current_time())
        self._sleep.cancel()

    def announce(self) -> None:
        """Tell the other holders to pull from this member."""
        with suppress(LocalProtocolError):  # this member leaves, so its heir will announce it
            self._hub.publish(announcement_topic(self._program.name), b"")

    def greet(self, peer: str) -> None:
        """Tell a peer to repair. It makes one exchange for all its greetings."""
        if self._greetings is not None and peer not in self._being_greeted:
            self._being_greeted.add(peer)
            self._greetings.start_soon(self._greet, peer)

    async def _greet(self, peer: str) -> None:
        try:
            for _ in range(GREETINGS_MAX):
                status = await self._peers.status(peer, Verb.GREET)
                if status is not NoStatus.SILENT or not self._peers.is_active(peer):
                    return
                await trio.sleep(GATHER_SECONDS)
        finally:
            self._being_greeted.remove(peer)

    async def run(self, loaded: Loaded) -> None:
        """Repair until cancelled."""
        async with ProtectedNursery() as nursery:
            self._greetings = nursery
            try:
                # Only a load from a holder leaves something unsent; the first test is for the type.
                if loaded.holder is not None and loaded.unsent is not None:
                    await self._push_initial(loaded.holder, loaded.unsent)
                # A delta from before the subscription may have reached the holder after our pull.
                self.request()
                while True:
                    await self._attempt(await self._wait_due())
            finally:
                self._greetings = None

    async def _push_initial(self, peer: str, ours: bytes) -> None:
        try:
            # If it does not arrive, the first repair makes up for it.
            with trio.move_on_after(self._repairs.time_limit), suppress(UnreachedError):
                await self._peers.push(peer, Verb.REPAIR, ours)
        except Exception as error:
            self._program.report_failure(_FAILED, error)

    async def _wait_due(self) -> DueExchange:
        await trio.lowlevel.checkpoint()
        while trio.current_time() < self._repairs.due_at:
            with trio.CancelScope() as self._sleep:
                await trio.sleep_until(self._repairs.due_at)
        return self._repairs.take(self._peers.ranked(), trio.current_time())

    async def _attempt(self, exchange: DueExchange) -> None:
        """Look for a holder, exchange with it, and tell the schedule how that has ended."""
        repairs = self._repairs
        search = await self._peers.search(exchange.peers, exchange.goal)
        try:
            await self._act_on(search, exchange)
        except UnreachedError as error:
            if repairs.on_unreached(trio.current_time()):
                self._program.report_failure(_FAILED, error)
        except Exception as error:
            repairs.on_failure(search.found, trio.current_time())
            self._program.report_failure(_FAILED, error)
        else:
            repairs.on_success(exchange, trio.current_time(), has_skipped=bool(search.silent))

    async def _act_on(self, search: Search, exchange: DueExchange) -> None:
        if search.found is not None:
            await self._exchange_in_time(search.found, exchange)
        elif search.silent:
            raise UnreachedError(f"no response from {', '.join(search.silent)}")
        elif exchange.push is None:  # the announcer leaves, and another holder has its state
            self.request()
        else:  # a lone holder must learn of too large a state before its successor does
            await self._program.snapshot()

    async def _exchange_in_time(self, peer: str, exchange: DueExchange) -> None:
        seconds = self._repairs.time_limit
        with trio.move_on_after(seconds):
            await self._exchange(peer, exchange)
            return
        self._repairs.on_timeout()
        raise CallTimeoutError(f"the exchange with {peer} did not end within {seconds:g} s")

    async def _exchange(self, peer: str, exchange: DueExchange) -> None:
        began = trio.current_time()
        ours = await self._program.snapshot()
        theirs = await self._peers.pull(peer, ours)
        if theirs is None:
            return
        has_changed, still_differs = await self._program.merge_snapshot(theirs)
        outranks_peer = self._peers.ranks_lower(peer)
        if has_changed and self._repairs.announces_pull(exchange, outranks_peer=outranks_peer):
            self.announce()
        if still_differs and exchange.push is not None:
            # A newer snapshot could overtake deltas, which the peer would then announce.
            await self._peers.push(peer, exchange.push, ours)
        self._repairs.on_transfer(trio.current_time() - began)
