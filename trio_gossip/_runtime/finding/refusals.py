"""The readiness of a member that its own cluster refuses.

``services/_finding/finding.py`` has the rules. They depend on whether one of the member's peers is
ready, which this module finds out with a built-in call.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import GossipError, QuestionRefusedError
from trio_gossip._runtime.readiness import Hold
from trio_gossip._util.logs import get_logger
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip.services._finding.finding import Standing

if TYPE_CHECKING:
    from trio_gossip._model.members import Member
    from trio_gossip._runtime.host import Host
    from trio_gossip._runtime.readiness import Readiness
    from trio_gossip._runtime.rpc.client import RpcClient
    from trio_gossip._runtime.rpc.server import Question, RpcServer
    from trio_gossip.services._finding.finding import Finding

logger = get_logger("trio_gossip.joining")

ESTABLISHED: Final = "trio-gossip established"
"""Name of the built-in RPC handler that says whether a member has found or founded its cluster."""

PEERS_ASKED: Final = 3
"""Number of its oldest peers that a refused or joining member asks whether they are established."""

ASKERS_MAX: Final = 1024
"""Maximum number of these questions that a member handles concurrently. It refuses more as busy."""


class RefusalJudge:
    """The owner of ``Hold.REFUSED``. It also tells peers whether this member is established."""

    def __init__(
        self,
        host: Host,
        readiness: Readiness,
        finding: Finding,
        client: RpcClient,
        server: RpcServer,
    ) -> None:
        self._host = host
        self._readiness = readiness
        self._finding = finding
        self._client = client
        if host.config.wire == "native":
            server.add(ESTABLISHED, self._respond, ASKERS_MAX)

    @property
    def _is_established(self) -> bool:
        return self._readiness.established_seconds is not None

    async def judge(self) -> None:
        """Set or clear the hold, and log any change."""
        finding = self._finding
        now = trio.current_time()
        refusal = finding.find_refusal(self._readiness.established_seconds, now)
        is_supported = self._is_established
        # The peers are asked only if their answer can change the standing.
        if not is_supported and (refusal is not None or finding.wait_seconds(now) > 0):
            is_supported = await self.has_established_peer()

        reported = finding.standing if finding.advice else None
        finding.judge(refusal, now, is_supported=is_supported)
        self._log_change(reported)
        self._readiness.set(Hold.REFUSED, finding.hold)

    def _log_change(self, reported: Standing | None) -> None:
        """Log the standing if it differs from ``reported``, the refusal that the log has so far."""
        finding = self._finding
        if finding.advice and finding.standing is not reported:
            new_refusals = 0 if finding.standing is Standing.WAITING else 1
            self._host.bump("join_refused", new_refusals)
            outcome = "this member is not ready" if finding.hold else "the cluster is split"
            logger.error("%s: %s", outcome, finding.advice)
        elif reported is not None and finding.standing is Standing.ACCEPTED:
            logger.warning("no member of this cluster refuses this one any more")

    async def _respond(self, _: Question) -> bytes:
        return b"yes" if self._is_established else b""

    async def has_established_peer(self) -> bool:
        """Ask the oldest peers concurrently, and return as soon as one says it is established."""
        host = self._host
        found = False

        async def ask(member: Member) -> None:
            nonlocal found
            with trio.move_on_after(host.config.stream_timeout), suppress(GossipError):
                if await self._is_ready(member):
                    found = True
                    nursery.cancel_scope.cancel()

        peers = [member for member in host.engine.members() if member.name != host.config.name]
        peers.sort(key=lambda member: member.life)
        async with ProtectedNursery() as nursery:
            for member in peers[:PEERS_ASKED]:
                nursery.start_soon(ask, member)
        return found

    async def _is_ready(self, member: Member) -> bool:
        try:
            return bool(await self._client.ask(member, ESTABLISHED, b""))
        except QuestionRefusedError as error:
            # An older member, which has no such handler, is always ready.
            return error.reason in ("no handler", "unsupported")
