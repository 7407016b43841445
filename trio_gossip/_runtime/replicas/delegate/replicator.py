"""The one replica of a member on memberlist's wire: its start, its loading and its hand-over."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.events import Lagged, MessageReceived
from trio_gossip._runtime.host import Feature
from trio_gossip._runtime.replicas.delegate.peers import DelegatePeers
from trio_gossip._runtime.replicas.delegate.publisher import Publisher
from trio_gossip._runtime.replicas.delegate.state import DelegateState
from trio_gossip._runtime.replicas.hand_over import BaseHandOver
from trio_gossip._runtime.replicas.loader import BaseLoader
from trio_gossip._runtime.replicas.peers import STEP_SECONDS
from trio_gossip._runtime.replicas.phases import BaseReplicator, Phase
from trio_gossip._runtime.subscription import EVENTS_DEFAULT, Reader
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip.services._replicas.loading import LoadAttempt, Loaded, Unknown
from trio_gossip.services._replicas.search import Goal
from trio_gossip.services._replicas.wire import Status

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._runtime.drain import Draining
    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.readiness import Readiness
    from trio_gossip._runtime.replicas.program import Program
    from trio_gossip._runtime.subscription import Subscription, Subscriptions

_RETRY_SECONDS: Final = 5.0
"""Seconds after a failed loading, or after a repair of dropped deltas, until the next."""


class DelegateSlot(Feature):
    """The place of a member's one replica."""

    def __init__(
        self,
        host: DriverHost,
        subscriptions: Subscriptions,
        readiness: Readiness,
        draining: Draining,
    ) -> None:
        self._host = host
        self._subscriptions = subscriptions
        self._readiness = readiness
        self._draining = draining
        self._latest: Delegate | None = None

    @trio.lowlevel.enable_ki_protection  # a replica that is half started would keep the place
    async def start(
        self, program: Program, seconds: float | None, *, is_required: bool
    ) -> Delegate:
        """Start the replica; see :meth:`.Cluster.replicate`."""
        if self._latest is not None and self._latest.phase is not Phase.ABANDONED:
            raise LocalProtocolError(
                "this member already has a replica, and memberlist's wire carries only one:"
                " put all of the state into its snapshot"
            )
        # Before loading, so that no delta falls between the state and the subscription.
        events = self._subscriptions.add((), 0, EVENTS_DEFAULT, Reader.PROGRAM)
        delegate = Delegate(self._host, program, events, self._readiness, self._draining)
        self._latest = delegate
        await delegate.start(seconds, is_required=is_required)
        return delegate

    def end(self) -> None:
        if self._latest is not None:
            self._latest.end()


class Delegate(BaseReplicator):
    """The coordinator of the replica, and the engine's ``StateOwner``."""

    def __init__(
        self,
        host: DriverHost,
        program: Program,
        events: Subscription,
        readiness: Readiness,
        draining: Draining,
    ) -> None:
        super().__init__(host, program)
        self._events = events
        self._draining = draining
        self._peers = DelegatePeers(host)
        self._state = DelegateState(host, program, self._on_error)
        self._loader = _Loader(program, self._peers, readiness, self._state)
        self.publisher = Publisher(host, self._peers, draining)
        self._hand_over: _HandOver | None = None
        self._returned = trio.Event()
        """Set when the call of ``replicate`` returns."""
        self._missed = trio.Event()
        """Set if something was dropped since the last repair began."""
        self._running = trio.CancelScope()

    async def start(self, seconds: float | None, *, is_required: bool) -> None:
        self._host.turn(self._host.engine.carry_state, self)
        self._host.nursery.start_soon(self._run)
        await self._wait_or_abandon(seconds, is_required)
        self._returned.set()
        self._hand_over = _HandOver(
            self._program,
            self._peers,
            self._draining,
            self._status,
            state=self._state,
            publisher=self.publisher,
        )

    def _status(self) -> Status:
        return Status.ABSENT if self.phase is Phase.ABANDONED else Status.HOLDING

    def abandon(self, error: Exception | None = None) -> None:
        if self.phase is Phase.ABANDONED:
            return  # the engine may carry the state of a new replica by now
        super().abandon(error)
        self._running.cancel()
        self._events.close()
        self._host.turn(self._host.engine.carry_state, None)

    # -- what the engine calls ----------------------------------------------------------

    def request_snapshot(self) -> None:
        self._state.request_snapshot()

    def why_no_room(self) -> str | None:
        """Return why a peer's state would be lost here, or None if it would be merged."""
        if self._hand_over is not None and self._hand_over.has_closed:
            return "is leaving"
        return "is behind with merging, try later" if self._state.is_behind else None

    def take_state(self, state: bytes) -> None:
        """Queue a peer's state for merging."""
        if not self._state.add_state(state):
            self._on_dropped()

    # -- tasks --------------------------------------------------------------------------

    async def _run(self) -> None:
        with self._running:
            async with ProtectedNursery() as nursery:
                nursery.start_soon(self._state.supply_snapshots)
                nursery.start_soon(self._read_messages)
                nursery.start_soon(self._load_and_repair)
                await self._returned.wait()  # until then, the loader merges between its attempts
                await self._state.merge_arrivals()

    async def _read_messages(self) -> None:
        async for event in self._events:
            if isinstance(event, Lagged) or (
                isinstance(event, MessageReceived) and not self._state.add_delta(event.payload)
            ):
                self._on_dropped()

    def _on_dropped(self) -> None:
        self._host.bump("replica_backlog_full")
        self._missed.set()

    async def _load_and_repair(self) -> None:
        while self.phase in (Phase.STARTING, Phase.LOADING):
            try:
                self._set_loaded((await self._loader.load()).holder)
            except Exception as error:
                self._on_error("could not load", error)
                await trio.sleep(_RETRY_SECONDS)
        while True:
            await self._missed.wait()
            self._missed = trio.Event()
            _, state = await self._peers.fetch(self._peers.ranked(), Goal.ANY_HOLDER)
            if state:
                self.take_state(state)
            await trio.sleep(_RETRY_SECONDS)


class _Loader(BaseLoader):
    """The search for a peer that replies with a state."""

    def __init__(
        self, program: Program, peers: DelegatePeers, readiness: Readiness, state: DelegateState
    ) -> None:
        super().__init__(program, readiness, None)
        self._peers = peers
        self._state = state

    async def _try_holders(self) -> Loaded | Unknown:
        attempt = LoadAttempt(self._readiness.cause)
        search, theirs = await self._peers.fetch(self._peers.ranked(), Goal.ANY_HOLDER)
        outcome: Loaded | Unknown = Loaded(search.found)
        if search.found is None:
            outcome = attempt.conclude(search, self._peers.ranked(), self._readiness.cause)
            if isinstance(outcome, Unknown) and self._peers.last_error:
                outcome = Unknown(f"{outcome.reason}; the last error: {self._peers.last_error}")
        else:
            self.obstacle = "merge has not returned"
            await self._state.merge(theirs)
        await self._state.merge_waiting()  # the last holder may have left its state here
        return outcome


class _HandOver(BaseHandOver[DelegatePeers]):
    """The hand-over of the state. The search for an heir gives it to each peer that it asks.

    Attributes:
        has_closed: Whether the last hand-over has begun. It would miss a state that arrives now, so
            the sender has to choose another heir.
    """

    def __init__(
        self,
        program: Program,
        peers: DelegatePeers,
        draining: Draining,
        status: Callable[[], Status],
        *,
        state: DelegateState,
        publisher: Publisher,
    ) -> None:
        super().__init__(program, peers, draining, status, None)
        self.has_closed = False
        self._state = state
        self._publisher = publisher

    def _on_drain(self, is_closed: bool) -> None:
        super()._on_drain(is_closed)
        self.has_closed = False

    async def _find_heir(self, *, is_last: bool) -> bool:
        self.has_closed = is_last
        await self._state.merge_waiting()
        await self._state.renew()  # however long it takes, and no older one in its place
        is_taken = self._state.is_empty or await super()._find_heir(is_last=is_last)
        if is_last and not is_taken and self._peers.ranked():
            # A peer replies before it merges, so one whose state was empty shows only now.
            await trio.sleep(STEP_SECONDS)
            is_taken = await super()._find_heir(is_last=is_last)
        await self._publisher.flush()
        return is_taken

    async def _give(self, heir: str) -> None:
        """Do nothing, since the heir got the state in the exchange that has found it."""
