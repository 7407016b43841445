"""The assembly of a member's features, and the dispatch of what the driver tells them."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import nullcontext
from typing import TYPE_CHECKING

import trio

from trio_gossip._model.addresses import Address
from trio_gossip._model.events import (
    ContactLost,
    ContactRegained,
    MemberEvent,
)
from trio_gossip._process.fork import loading
from trio_gossip._runtime.confirm import Confirmer
from trio_gossip._runtime.drain import Draining, InFlight
from trio_gossip._runtime.expiring.alone import AloneWarning
from trio_gossip._runtime.expiring.maps import ExpiringMaps
from trio_gossip._runtime.history import History
from trio_gossip._runtime.host import DriverHost, Feature
from trio_gossip._runtime.jobs.added import AddedJobs
from trio_gossip._runtime.jobs.commands import JobCommands
from trio_gossip._runtime.jobs.drain import JobsDrain
from trio_gossip._runtime.jobs.ownership import Ownership
from trio_gossip._runtime.jobs.runners import Runners
from trio_gossip._runtime.journal import Journal
from trio_gossip._runtime.key_gate import KeyGate
from trio_gossip._runtime.messages.broadcasts import DrainBroadcasts
from trio_gossip._runtime.messages.posting import PostedMessages
from trio_gossip._runtime.messages.receiver import MessageReceiver, is_marked
from trio_gossip._runtime.messages.sender import MessageSender
from trio_gossip._runtime.name_hold import NameHold
from trio_gossip._runtime.presence import LocalPresence
from trio_gossip._runtime.quorum import Quorum
from trio_gossip._runtime.readiness import Readiness
from trio_gossip._runtime.renewal import Renewal
from trio_gossip._runtime.rpc.client import RpcClient
from trio_gossip._runtime.rpc.server import RpcServer
from trio_gossip._runtime.state.drain import DrainWrites
from trio_gossip._runtime.state.hold import StateHold
from trio_gossip._runtime.state.watch import StateChangesRegistry
from trio_gossip._runtime.streams import StreamTasks
from trio_gossip._runtime.subscription import Subscriptions
from trio_gossip._runtime.syncs import serve_syncs
from trio_gossip._runtime.topics.gateway import Topics
from trio_gossip._runtime.unread import UnreadMessages
from trio_gossip._runtime.wall_clock import WallClock
from trio_gossip.codec._services import (
    EXPIRING_SERVICE,
    RELEASE,
    RELEASE_SHIFT,
    SYNC_SERVICE,
    TOPICS_SERVICE,
)
from trio_gossip.engine.outputs import (
    HandOver,
)
from trio_gossip.services._hints.service import Hints
from trio_gossip.services._keys.service import Keys
from trio_gossip.services._quorum.survey import Survey
from trio_gossip.services._state.holders import FirstKeys
from trio_gossip.services._state.neighbours import Neighbours
from trio_gossip.services._state.service import State
from trio_gossip.services._state.stored import NO_FILE, SharedFile

if TYPE_CHECKING:
    from contextlib import AbstractAsyncContextManager
    from os import PathLike

    from trio_gossip._model.events import Event
    from trio_gossip._model.members import Member
    from trio_gossip._runtime.finding.finder import Finder
    from trio_gossip._runtime.store.opening import MemberStore
    from trio_gossip.engine._service import Service
    from trio_gossip.services._confirm.gaps import Gap
    from trio_gossip.services._state.records import Record, Scope, Slot


class Features:
    """All features of one member. Each is created after those that it needs.

    The order of creation is also the order in which a drain closes the features. Iteration yields
    them in the order in which they learn of each event. The ``host`` has no engine yet.
    """

    _search: Finder
    """Needs the engine and the calls, so it is built last, and added before the member runs."""

    def __init__(
        self, host: DriverHost, wall: WallClock, store_path: str | PathLike[str] | None
    ) -> None:
        config = host.config
        self._host = host
        self.history = History(config.gone_time)
        journal = Journal(host, self.history, wall.read)
        self.ownership = Ownership(host)
        self.readiness = Readiness(host)
        self.watchdog = self.readiness.watchdog
        self.key_gate = KeyGate(
            host, self.readiness, opened=self._keys_arrived, store_trouble=self._store_trouble
        )
        self.draining = Draining(host)
        store = None if store_path is None else self._create_store(store_path)
        self._member_store = store
        self.store = None if store is None else store.keeper

        self.state_changes = StateChangesRegistry()
        first_keys = FirstKeys(
            are_missing=lambda: not self.key_gate.arrival.is_readable,
            members=lambda: host.engine.members(),  # noqa: PLW0108 - no engine yet
            evidence=self.history.evidence,
        )
        self.state = self._create_state(
            wall, NO_FILE if store is None else store.shared, first_keys
        )
        self.posted = PostedMessages(host, self.draining, self.state, wall.read)
        self._state_hold = StateHold(host, self.state, self.readiness)
        self.name_hold = NameHold(host, self.readiness, self.missed_writes)
        self.jobs = Runners(
            host,
            wall.read,
            self.state,
            self.ownership,
            self.readiness,
            draining=self.draining,
            wait_for_peers=self._wait_for_peers,
            silent_seeds=self._unanswered_seeds,
            stored=None if store is None else store.jobs,
            catch_up=self._fetch_job_writes,
            counted=self._writes_progressed,
        )
        self.history.forgetters.append(self.jobs.forget_member)
        self.rpc_server = RpcServer(host, self.readiness, self.draining, self._ask_peers)

        # These register with the drain, which keeps them alive.
        self.draining.add_listener(self.readiness.set_leaving)
        DrainWrites(host, self.state, self.readiness, self.draining)
        DrainBroadcasts(host, self.draining)
        self.reliable_sends = InFlight(self.draining, "messages")
        # Serf's protocol cannot refuse a caller as busy, so its queries are no intake.
        serf_queries = InFlight(self.draining, "queries")
        JobsDrain(host, self.jobs, self.readiness, self.draining)

        alone = AloneWarning(host, self.history)
        self.expiring = ExpiringMaps(
            host,
            wall.read,
            self.readiness,
            self.draining,
            self.state_changes,
            alone=alone,
            progressed=self._writes_progressed,
            first_keys=first_keys,
            stored=None if store is None else store.expiring,
        )
        self.rpc_client = self._create_rpc_client(serf_queries)
        self.added_jobs = AddedJobs(host, self.jobs)
        self.job_commands = JobCommands(host, self.jobs, self.rpc_client, self.rpc_server)

        hints = Hints(lambda key, count: self.ownership.ranking(None).owners(key, count))
        self.topics = Topics(host, self.draining, hints)
        self.presence = LocalPresence(host, hints)

        unread = UnreadMessages(host, startup=self.rpc_server)
        self.subscriptions = Subscriptions(host, unread, patience=config.stream_timeout / 2)
        self.sender = MessageSender(host)
        self._receiver = MessageReceiver(host, self.subscriptions)
        self.streams = StreamTasks(host, self.subscriptions, self._serve, self._dialled)
        self.quorum = Quorum(host, self.readiness, self._catch_up) if config.quorum else None
        self.confirmer = Confirmer(
            host,
            self.state,
            self.expiring.mesh,
            self.readiness,
            alone=alone,
            quorum=self.quorum,
            store=self.store,
            is_stranded=self._is_stranded,
            describe_minority=self.jobs.describe_minority,
            is_written_off=self.jobs.is_written_off,
        )
        self._all: tuple[Feature, ...] = (
            journal,
            self.state_changes,
            self.streams,
            self.rpc_client,
            self.rpc_server,
            self.sender,
            self.topics,
            self._state_hold,
            self.expiring.mesh,
            alone,
            self.confirmer,
            self.readiness,
            self.ownership,
            self.jobs,
            self.presence,
            self.draining,
            Renewal(host),
            *([] if self.quorum is None else [self.quorum]),
        )
        self.quorum_survey = Survey(config)

    def _create_store(self, path: str | PathLike[str]) -> MemberStore:
        with loading:
            from trio_gossip._runtime.store.opening import MemberStore  # loads SQLite

        return MemberStore(self._host, self.readiness, self.key_gate, path)

    def _create_state(self, wall: WallClock, file: SharedFile, first_keys: FirstKeys) -> State:
        """Create the state service. Jobs and expiring keys need it, and are created later."""
        config = self._host.config
        neighbours = Neighbours(
            first_keys=first_keys,
            has_job_history=lambda: self.jobs.board.records.has_history(),  # noqa: PLW0108 - no jobs yet
            holds_lease=lambda: bool(config.quorum) and self.readiness.has_lease(),
            is_passing_on=lambda: self.store is not None and self.expiring.mesh.is_passing_on(),
            gave_up=lambda: self.jobs.fetch.give_up(),  # noqa: PLW0108 - no jobs yet
            receipted=self._writes_progressed,
            withholds_receipts=self._has_yet_to_tell,
        )
        return State.of(config, wall.read_ms, self._state_changed, file=file, neighbours=neighbours)

    def _create_rpc_client(self, serf_queries: InFlight) -> RpcClient:
        if self._host.config.wire != "serf":
            return RpcClient(self._host, self.draining, self.rpc_server)
        from trio_gossip._runtime.rpc.serf import SerfRpcClient  # most clusters never need it

        return SerfRpcClient(self._host, self.draining, self.rpc_server, serf_queries)

    def __iter__(self) -> Iterator[Feature]:
        return iter(self._all)

    def add(self, feature: Feature) -> None:
        """Add a feature that is built later. It can have no service and no capability."""
        self._all += (feature,)

    def open_store(self) -> AbstractAsyncContextManager[None]:
        """Return a context manager that loads the store, if there is one, and closes it."""
        if self._member_store is None:
            return nullcontext()
        return self._member_store.open(self.state, self.jobs, self.expiring.mesh, self.draining)

    def add_search(self, finder: Finder) -> None:
        """Add the feature that finds the cluster, which calls, jobs and confirm consult."""
        self._search = finder
        self.add(finder)

    # -- what the engine is built with ----------------------------------------------------

    def create_services(self) -> list[Service]:
        """Return the protocols that are to run inside the engine."""
        wire = self._host.config.wire
        services: list[Service] = [self.state]
        if wire == "native":
            services.append(self.quorum_survey)
        keyring = self._host.transport.keyring
        # Serf rotates keys with its own queries, in a service that has the same code.
        if keyring is not None and wire != "serf":
            services.append(Keys(keyring, self.unaccounted_members))
        for feature in self._all:
            services += feature.services
        return services

    def capabilities(self) -> int:
        """Return what the member announces, besides the services' own bits."""
        if self._host.config.wire != "native":
            return 0
        capabilities = RELEASE << RELEASE_SHIFT
        for feature in self._all:
            capabilities |= feature.capabilities
        return capabilities

    # -- what the driver tells ------------------------------------------------------------

    def turn_ended(self) -> None:
        """Act on what a turn has changed in the services, which take no turn themselves."""
        self.name_hold.update()
        self._state_hold.update()
        if self.jobs.is_due:
            self.jobs.wake()
        self.draining.wake()

    def publish(self, event: Event) -> None:
        """Pass an event to the features, and then to the application."""
        if isinstance(event, MemberEvent):
            for feature in self._all:
                feature.member_changed(event)
        elif isinstance(event, ContactLost | ContactRegained):
            for feature in self._all:
                feature.contact_changed()
        self.subscriptions.publish(event)

    def missed_writes(self) -> None:
        """Tell the features that the cluster has gone on without this member."""
        for feature in self._all:
            feature.missed_writes()

    def end(self) -> None:
        self.subscriptions.end()
        for feature in self._all:
            feature.end()

    # -- what a feature needs of several others, or of one that is created after it -------

    def unaccounted_members(self) -> list[Member]:
        """Return the failed members that may only be cut off or paused."""
        return self.history.unaccounted(trio.current_time(), self._host.engine.members())

    def _state_changed(
        self, scope: Scope, slot: Slot, before: Record | None, after: Record | None
    ) -> None:
        self.state_changes.publish(scope, slot, before, after)
        observer = self._host.observer
        if observer is not None:
            _, key = slot
            writer = "" if after is None else after.writer
            observer.key_changed(scope, key, writer, is_gone=after is None)

    def _keys_arrived(self) -> None:
        if self._member_store is not None:
            self._member_store.filling.save()

    def _store_trouble(self) -> str | None:
        return None if self.store is None else self.store.trouble

    def _unanswered_seeds(self) -> list[str]:
        return self._search.unanswered_seeds()

    def _is_stranded(self) -> bool:
        return self._search.is_stranded(has_store=self.store is not None)

    async def _ask_peers(self) -> None:
        await self._search.ask_peers()

    def _has_yet_to_tell(self, name: str) -> bool:
        return self.jobs.has_yet_to_tell(name)

    def _writes_progressed(self) -> None:
        self.confirmer.wake()

    async def _wait_for_peers(self, seconds: float) -> list[Gap]:
        return await self.confirmer.wait_for_peers(seconds)

    def _catch_up(self, witnesses: frozenset[str]) -> None:
        """Fetch what was written while this member had no lease."""
        self._state_hold.catch_up(witnesses)
        self.expiring.mesh.catch_up(witnesses)

    def _fetch_job_writes(self, witnesses: frozenset[str]) -> None:
        self._state_hold.catch_up(witnesses)
        self.expiring.mesh.fetch()

    def _dialled(self, address: Address) -> None:
        for feature in self._all:
            feature.dialled(address)

    async def _serve(self, opened: HandOver, stream: trio.abc.Stream) -> None:
        if opened.service == TOPICS_SERVICE:
            await self.topics.serve(opened.source, opened.payload, stream)
        elif opened.service == EXPIRING_SERVICE:
            if not self._has_yet_to_tell(opened.source):  # otherwise the peer dials again
                await self.expiring.mesh.serve(opened.source, stream)
        elif opened.service == SYNC_SERVICE:
            await serve_syncs(self._host, self.store, opened.payload, stream)
        elif is_marked(opened.payload):
            await self._receiver.serve(opened.source, stream)
        else:
            await self.rpc_server.serve(opened.source, opened.payload, stream)
