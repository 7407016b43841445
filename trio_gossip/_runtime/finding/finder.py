"""The tasks that search for a member's cluster. ``services/_finding/`` makes their decisions."""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model import seeds
from trio_gossip._model.addresses import Address
from trio_gossip._model.errors import GossipError, LocalProtocolError, QuestionRefusedError
from trio_gossip._model.events import MemberFailed
from trio_gossip._model.failures import Evidence
from trio_gossip._model.members import MemberState
from trio_gossip._runtime.finding.beacons import Beacons
from trio_gossip._runtime.finding.signposts import Signpost
from trio_gossip._runtime.host import Feature
from trio_gossip._runtime.pump import describe_error
from trio_gossip._runtime.readiness import Hold
from trio_gossip._util.logs import get_logger
from trio_gossip.codec._beacon import Kinship
from trio_gossip.engine.outputs import Remark
from trio_gossip.services._finding.finding import PLACES_PER_ROUND, Finding, Stage, Standing
from trio_gossip.services._finding.peers import Peers
from trio_gossip.services._finding.place import Place, setback_of
from trio_gossip.services._finding.search import Search, Step
from trio_gossip.services._finding.survey import Plan, Survey

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable
    from contextlib import AbstractAsyncContextManager

    from trio_gossip._model.events import JoinResult, MemberEvent
    from trio_gossip._model.members import Member
    from trio_gossip._runtime.drain import Draining
    from trio_gossip._runtime.host import Host
    from trio_gossip._runtime.readiness import Readiness
    from trio_gossip._runtime.rpc.client import RpcClient
    from trio_gossip._runtime.rpc.server import Question, RpcServer

logger = get_logger("trio_gossip.joining")

ROUND_WAIT_SECONDS: Final = 1.0
"""Maximum seconds that a round waits for its searches before it judges their results. A slower
search continues, and counts in a later round.
"""

CONCLUSION_SECONDS: Final = 0.25
"""Maximum seconds that the first join waits for the verdict on readiness before it returns."""

ESTABLISHED: Final = "trio-gossip established"
"""Name of the built-in RPC handler that says whether a member has found or founded its cluster."""

PEERS_ASKED: Final = 3
"""Number of its oldest peers that a refused member asks whether they are ready."""

ASKERS_MAX: Final = 1024
"""Maximum number of these questions that a member handles concurrently. It refuses more as busy."""


class Finder(Feature):
    """The searches of one member.

    Args:
        host: The driver.
        readiness: Takes the holds of a member that is joining, or is refused.
        draining: Ends the searches.
        rpc: Asks peers whether they are ready, and tells them.
        visit: Joins through one address, without remembering it.

    Attributes:
        peers: The known members.
        finding: The decisions.
        beacons: None with the Go protocols, or on a transport without a locator. A seed without a
            port then means port 7946.
    """

    _nursery: trio.Nursery
    _is_running = False

    def __init__(
        self,
        host: Host,
        readiness: Readiness,
        draining: Draining,
        rpc: tuple[RpcClient, RpcServer],
        visit: Callable[[Address], Awaitable[JoinResult]],
    ) -> None:
        self._host = host
        self._readiness = readiness
        self._draining = draining
        self._visit = visit
        self._is_native = host.config.wire == "native"
        locator = host.transport.locator
        self.peers = Peers(
            host.engine,
            locator.is_own if locator else lambda _: False,
            locator.is_local if locator else lambda _: False,
        )
        self.finding = Finding(
            self.peers, host.config, can_search=self._is_native and bool(locator)
        )
        self.beacons = None
        self._signpost = None
        if self._is_native and locator:
            self.beacons = Beacons(host, locator, readiness, self.finding)
            self._signpost = Signpost(host.transport, locator)
        self._client, server = rpc
        self._pause = trio.CancelScope()
        self._users_checked = -1
        if self._is_native:
            server.add(ESTABLISHED, self._respond, ASKERS_MAX)

    @property
    def _is_established(self) -> bool:
        return self._readiness.established_seconds is not None

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Respond to beacon queries and search in rounds, until cancelled."""
        locator = self.beacons and self.beacons.locator
        try:
            async with trio.open_nursery() as self._nursery:
                if self.beacons and locator:
                    locator.respond = self.beacons.respond
                    if not locator.is_read:
                        self._nursery.start_soon(locator.serve)
                self._is_running = True
                self._hold_signpost()
                task_status.started()
                while True:
                    with trio.move_on_after(self.finding.next_pause()) as self._pause:
                        await trio.sleep_forever()
                    if self._pause.deadline <= trio.current_time() and not self._draining.is_over:
                        self._hold_signpost()
                        now = trio.current_time()
                        is_established = self._is_established
                        await self._run_round(self.finding.due(now, is_established=is_established))
                        await self._check_lost()
                        self._check_users()
        finally:
            self._is_running = False
            if locator and self._signpost:
                locator.respond = None
                self._signpost.release()

    def _hold_signpost(self) -> None:
        if self.beacons and self._signpost and self._is_running and not self._host.stopped:
            if self._host.engine.local.is_active:
                self._signpost.hold(self.beacons.signposts(), self._nursery)
            else:  # before the neighbours hear of the leave, and try to take over
                self._signpost.release()

    def member_changed(self, event: MemberEvent) -> None:
        """Keep track of the other hosts, and take over the signpost of a neighbour that ends."""
        peers = self.peers
        member = event.member
        was_remote = member.name in peers.remote
        peers.update(member)
        self.finding.silence.record_member(member.address.host)
        if was_remote and not peers.remote:
            is_unheard = isinstance(event, MemberFailed) and event.evidence is not Evidence.REFUSED
            self.finding.silence.lose_last_host(trio.current_time(), has_ended=not is_unheard)
        if member.state is not MemberState.ALIVE and peers.is_own(member.address.host):
            self._hold_signpost()

    # -- joins --------------------------------------------------------------------------

    def joining(self) -> AbstractAsyncContextManager[None]:
        """Begin a join, which ends with the result's block. A first one holds readiness back."""
        self.finding.begin_join(has_had_peers=self._readiness.has_had_peers)
        if self.finding.stage is Stage.JOINING:
            self._readiness.set(Hold.JOINING, "this member is joining its cluster")
        return self._ending_join()

    @asynccontextmanager
    async def _ending_join(self) -> AsyncGenerator[None]:
        finding = self.finding
        concluded = trio.Event()

        async def conclude(doubts: list[Place]) -> None:
            await self._run_round(doubts)
            self._conclude()
            concluded.set()

        try:
            yield
        finally:
            finding.end_join()
            self._draining.wake()
            if not (finding.joins or self._host.stopped):
                self._pause.cancel()
                doubts = finding.doubts(is_established=self._is_established)
                if doubts or finding.wait_seconds(trio.current_time()):
                    self._nursery.start_soon(conclude, doubts)
                    with trio.move_on_after(CONCLUSION_SECONDS):
                        await concluded.wait()
                else:
                    self._conclude()

    def _conclude(self) -> None:
        self.finding.conclude()
        if self.finding.stage is Stage.SETTLED:
            self._readiness.set(Hold.JOINING, None)

    async def search_own_host(self) -> JoinResult | None:
        """Join the members on this host. Return None if it has no process that may be one."""
        if self.beacons is None:
            return None
        self.beacons.is_automatic = True
        place = self.finding.own_host = Place(self.beacons.locator.own_host, is_seed=False)
        if self._host.transport.local_address.port not in place.ports:
            place.name = ""  # no newcomer can find this member, so it has to keep searching
        # A silent process may be a development server that is paused or is of an older build.
        place.dials_silent = not self.beacons.locator.test_run
        result = (await self._search(place, is_join=True)).result(describe_error)
        self._check_users()
        return result if place.has_candidates or result.joined else None

    async def search_host(self, host: str) -> Search:
        """Join the members on the host of a seed."""
        return await self._search(self.finding.place(host, None), is_join=True)

    def record_dial(self, target: Address, error: Exception | None) -> None:
        """Record the outcome of a join through a seed with a port."""
        if self._is_native:
            place = self.finding.place(*target)
            is_named = self.peers.is_named
            place.is_unsure = False
            if setback_of(error).is_rejection:
                place.record_failure(
                    target.port, None, error, trio.current_time(), is_named=is_named
                )

    # -- searches -----------------------------------------------------------------------

    def _plan(self, place: Place, timeout: float | None) -> Plan:
        if (beacons := self.beacons) is None:
            return Plan(listening=list(place.refusals))
        signposts = beacons.signposts(is_public=place.is_seed)
        if place.is_seed:
            return place.prober.plan(place.pending, signposts, trio.current_time(), timeout)
        own_port = self._host.transport.local_address.port

        def is_taken(port: int) -> bool:
            return port != own_port and beacons.locator.is_taken(port)

        return place.prober.plan_nearby(place.pending, signposts, is_taken, timeout)

    async def _search(self, place: Place, *, is_join: bool) -> Search:
        """Search a place, and join the members that it has."""
        beacons = self.beacons
        ended = trio.Semaphore(0)
        plan = self._plan(place, self._host.config.stream_timeout if is_join else None)
        search = Search(place, self.peers, plan, is_join=is_join)
        refusing = [port for port, refusal in place.refusals.items() if refusal.is_certain]
        errors: list[LocalProtocolError] = []

        async def dial(port: int) -> None:
            try:
                search.on_dial(
                    port, await self._visit(Address(place.host, port)), trio.current_time()
                )
            except LocalProtocolError as error:  # the member has stopped, or has too many commands
                errors.append(error)
            ended.release()

        place.is_busy = True
        try:
            if beacons is not None:
                await beacons.run_survey(
                    search.survey, place.host, is_seed=place.is_seed, refusing=refusing
                )
            async with trio.open_nursery() as nursery:
                while not errors:
                    for port in search.advance(trio.current_time()):
                        nursery.start_soon(dial, port)
                    if search.step is Step.DONE:
                        break
                    with trio.move_on_at(search.deadline):
                        await ended.acquire()
                nursery.cancel_scope.cancel()
        finally:
            place.is_busy = False
        if errors:
            raise errors[0]
        if place.name:  # the member may advertise another address
            self.finding.silence.record_member(place.host)
        if place.is_seed and search.has_led_home:
            self.finding.silence.account_for(Address(place.host, place.port or 0))
        return search

    async def _run_round(self, due: list[Place]) -> None:
        ended = trio.Semaphore(0)

        async def search(place: Place) -> None:
            with suppress(LocalProtocolError):
                await self._search(place, is_join=False)
            self._draining.wake()
            ended.release()

        for place in (chosen := self.finding.take_turns(due)):
            self._nursery.start_soon(search, place)
        with trio.move_on_after(ROUND_WAIT_SECONDS):
            for _ in chosen:
                await ended.acquire()
        await self._judge()

    async def _check_lost(self) -> None:
        """Stop the engine's attempts on some addresses that another cluster has taken over.

        Each attempt would put a warning into that cluster's log, for ``rejoin_memory`` seconds.
        """
        engine = self._host.engine
        beacons = self.beacons
        ports = set(seeds.member_ports())
        lost = [each for each in engine.lost_addresses() if each.port in ports]
        if beacons is None or not lost:
            return

        async def check(address: Address) -> None:
            survey = Survey(Plan(batches=[[address.port]], is_patient=True), lambda _, __: True)
            await beacons.run_survey(survey, address.host)
            if (beacon := survey.beacons.get(address.port)) and beacon.kinship is Kinship.OTHER:
                self._host.turn(engine.forget_lost, address)

        async with trio.open_nursery() as nursery:
            for address in self.finding.rng.sample(lost, min(len(lost), PLACES_PER_ROUND)):
                nursery.start_soon(check, address)

    def _check_users(self) -> None:
        """Warn if this member has no keys, and a member on its host belongs to another user."""
        host = self._host
        beacons = self.beacons
        engine = self._host.engine
        is_open = beacons and beacons.is_automatic and not host.transport.is_protected
        if not (beacons and is_open) or self._users_checked == engine.version:
            return
        self._users_checked, (here, own) = engine.version, engine.local.address
        ports = {m.address.port: m.name for m in engine.members() if m.address.host == here}
        ports.pop(own, None)
        for port, user in beacons.locator.find_other_users(ports).items():
            text = (
                f"member {ports[port]} is a process of the user {user}, and shares its state, jobs"
                " and calls with this one; to keep them apart, set keys or another cluster name"
            )
            host.remark(Remark("other user", text))

    # -- refusals -----------------------------------------------------------------------

    async def _judge(self) -> None:
        """Set or clear the hold of a member that its own cluster refuses, and log any change."""
        finding = self.finding
        readiness = self._readiness
        now = trio.current_time()
        refusal = finding.find_refusal(readiness.established_seconds, now)
        is_doubted = refusal is not None or finding.wait_seconds(now) > 0
        is_supported = self._is_established or (is_doubted and await self._has_ready_peer())
        was_reported = finding.advice and finding.standing
        finding.judge(refusal, now, is_supported=is_supported)
        if finding.advice and finding.standing is not was_reported:
            self._host.bump("join_refused", finding.standing is not Standing.WAITING)
            outcome = "this member is not ready" if finding.hold else "the cluster is split"
            logger.error("%s: %s", outcome, finding.advice)
        elif was_reported and finding.standing is Standing.ACCEPTED:
            logger.warning("no member of this cluster refuses this one any more")
        readiness.set(Hold.REFUSED, finding.hold)

    async def _respond(self, _: Question) -> bytes:
        return b"yes" if self._is_established else b""

    async def _has_ready_peer(self) -> bool:
        host = self._host
        answers = list[bool]()

        async def ask(member: Member) -> None:
            with trio.move_on_after(host.config.stream_timeout), suppress(GossipError):
                try:
                    answers.append(bool(await self._client.ask(member, ESTABLISHED, b"")))
                except QuestionRefusedError as error:
                    # An older member, which has no such handler, is always ready.
                    answers.append(error.reason in ("no handler", "unsupported"))
                if any(answers):
                    nursery.cancel_scope.cancel()

        peers = [each for each in host.engine.members() if each.name != host.config.name]
        async with trio.open_nursery() as nursery:
            for member in sorted(peers, key=lambda each: each.life)[:PEERS_ASKED]:
                nursery.start_soon(ask, member)
        return any(answers)
