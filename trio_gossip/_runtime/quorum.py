"""The tasks of the setting ``quorum``: pings, lookups, and the lease's effect on readiness."""

from __future__ import annotations

import math
import random
from contextlib import suppress
from functools import partial
from ipaddress import ip_address
from typing import TYPE_CHECKING

import trio

from trio_gossip._model.addresses import Address, is_ip
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.seeds import parse_seed
from trio_gossip._runtime.exposure import is_loopback
from trio_gossip._runtime.host import Feature
from trio_gossip._runtime.lookups import is_temporary, resolve
from trio_gossip._runtime.readiness import NO_QUORUM, Hold
from trio_gossip._util.logs import get_logger
from trio_gossip.engine.outputs import Remark
from trio_gossip.services._quorum.lease import Lease, LeasePhase, ack_timeout, shortest_silence

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.events import MemberEvent
    from trio_gossip._model.members import Member
    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.readiness import Readiness
    from trio_gossip.services._quorum.lease import Staffing

logger = get_logger("trio_gossip.quorum")


def _is_link_local(host: str) -> bool:
    return is_ip(host) and ip_address(host).is_link_local


class Quorum(Feature):
    """The owner of ``Hold.QUORUM``. Only a member with the setting has this feature.

    Args:
        readiness: Takes the hold, and the time at which the lease ends.
        catch_up: Keeps the member unready until it has the data of the given witnesses.

    Attributes:
        old_leases_end_at: When all leases have ended that were granted before this process got or
            regained its own. If their grantors have just restarted, nobody may know their holders.
    """

    def __init__(
        self, host: DriverHost, readiness: Readiness, catch_up: Callable[[frozenset[str]], None]
    ) -> None:
        self._host = host
        self._readiness = readiness
        self._catch_up = catch_up
        config = host.config
        rng = random.Random(config.seed)  # the engine's generator is used within its turns only
        silence = shortest_silence(config)
        now = trio.current_time()
        self._lease = Lease(config.quorum, silence, self._is_own, rng, now, is_spare=self._is_spare)
        self.old_leases_end_at = math.inf
        self._ack_timeout = ack_timeout(config)
        self._is_own_by_host: dict[str, bool] = {}
        """A cache, because asking the system takes a socket. It is cleared with the peers."""
        self._peers_version = -1
        self._logged_cause: str | None = None
        self._sleep = trio.CancelScope()
        """The pause of :meth:`run`. Cancelling it starts the next step at once."""
        readiness.lease_ends_at = self._lease.ends_at

    async def run(self) -> None:
        """Keep the lease until the member stops."""
        while not self._host.stopped:
            with trio.CancelScope() as self._sleep:
                self._step()
                await trio.sleep_until(self._lease.deadline)

    def member_changed(self, event: MemberEvent) -> None:
        """Pass the change on without delay, since a new member may respond for a silent host."""
        self._sleep.cancel()

    def contact_changed(self) -> None:
        self._lease.set_isolated(self._host.engine.is_isolated)
        self._sleep.cancel()

    def _step(self) -> None:
        """Advance the lease, and do what it has decided."""
        host = self._host
        self._sync_peers()
        was_restoring = self._lease.phase is LeasePhase.RESTORING
        steps = self._lease.advance(trio.current_time())
        host.turn(host.engine.set_lease, is_held=self._lease.phase is LeasePhase.HELD)
        if self._lease.phase is LeasePhase.RESTORING and not was_restoring:
            # The refutations must arrive before the lease, or the first flushes would omit members.
            host.turn(host.engine.repeat_suspicions)
        if steps.witnesses is not None:
            # The other holds come first, or the member would be ready for a moment with old data.
            self._catch_up(steps.witnesses)
            self.old_leases_end_at = trio.current_time() + self._lease.seconds
        self._readiness.lease_ends_at = self._lease.ends_at
        self._readiness.set(Hold.QUORUM, self.describe_lapse() or None)
        self._log()

        for entry in steps.lookups:
            host.nursery.start_soon(self._look_up, entry)
        for peer in steps.pings:
            self._ping(peer)
        if steps.lost:
            text = (
                "no other host responds, and this one is the referee: their members count as failed"
            )
            host.remark(Remark("quorum last", text))
            host.turn(host.engine.declare_failed, [peer.name for peer in steps.lost])

    def _sync_peers(self) -> None:
        """Pass the membership to the lease, if it has changed. A member that has left has none."""
        engine = self._host.engine
        if self._peers_version == engine.version:
            return
        self._peers_version = engine.version
        self._is_own_by_host = {}
        others = [member for member in engine.members() if member.name != engine.local.name]
        self._lease.set_peers([] if engine.is_leaving else others)

    def _is_own(self, address: str) -> bool:
        """Return whether an IP address is one of this member's host."""
        if address not in self._is_own_by_host:
            own = self._host.engine.local.address
            locator = self._host.transport.locator
            is_listened_on = locator is not None and locator.is_own(address)
            # Debian resolves a host's own name to 127.0.1.1. But among members that run on loopback
            # themselves, as in tests, each such address stands for another host.
            is_own_name = is_loopback(Address(address, 0)) and not is_loopback(own)
            self._is_own_by_host[address] = address == own.host or is_listened_on or is_own_name
        return self._is_own_by_host[address]

    def _is_spare(self, address: str) -> bool:
        """Return whether an IP address may be that of an unused interface of this host."""
        if is_loopback(Address(address, 0)):
            return False  # among members that run on loopback, it stands for another host
        locator = self._host.transport.locator
        if locator is not None and locator.is_local(address):
            return True
        # Among members that run on link-local addresses, such an address may be a peer's.
        own = self._host.engine.local.address
        return _is_link_local(address) and not _is_link_local(own.host)

    def _ping(self, peer: Member) -> None:
        """Ping a peer without a task. Beside threads that compute, each task switch is slow."""
        host = self._host
        acked = partial(self._acked, peer, trio.current_time())
        with suppress(LocalProtocolError):  # the peer has gone
            host.start_command(host.engine.ping, peer.name, self._ack_timeout, on_success=acked)

    def _acked(self, peer: Member, sent_at: float) -> None:
        """Count an ack at once, because the lease may end before the next step."""
        now = trio.current_time()
        if now > sent_at + self._ack_timeout:
            return  # the ping's own timeout stands still while this process stalls
        self._lease.acked(peer, sent_at)
        self._lease.extend(now)
        self._readiness.lease_ends_at = self._lease.ends_at
        self._sleep.cancel()

    async def _look_up(self, entry: str) -> None:
        addresses: set[str] | None = None
        with trio.move_on_after(self._host.config.stream_timeout):
            try:
                found = await resolve(self._host.transport, parse_seed(entry).address)
            except OSError as error:
                addresses = None if is_temporary(error) else set()
            else:
                addresses = {address.host.partition("%")[0] for address in found}
        self._lease.looked_up(entry, addresses, trio.current_time())
        self._sleep.cancel()

    # -- reports --------------------------------------------------------------------------

    def silent_hosts(self) -> dict[str, str]:
        """Return each entry of the setting that does not respond, with a phrase that says why."""
        return self._lease.silent_hosts(trio.current_time())

    @property
    def is_new(self) -> bool:
        """Return whether the hosts have not had time to respond, so that silence is no fault."""
        return self._lease.is_new(trio.current_time())

    def describe_silent_hosts(self) -> str:
        """Return a phrase for each entry that does not respond, or an empty string."""
        return ", ".join(f"{entry} {text}" for entry, text in self.silent_hosts().items())

    def describe_lapse(self) -> str:
        """Return why this member has no lease, or an empty string if it has one."""
        if trio.current_time() < self._lease.ends_at:
            return ""
        if self._lease.phase is LeasePhase.RESTORING:
            return f"{NO_QUORUM} yet: most of its hosts have only just begun to respond"
        if silent := self.describe_silent_hosts():
            return f"{NO_QUORUM}: {silent}"
        if self._lease.phase is LeasePhase.STARTING:
            return f"{NO_QUORUM} yet: it is the referee, and gives other hosts time to reach it"
        return NO_QUORUM

    def staffing(self) -> Staffing:
        """Return the hosts that have a member that is active at this instant."""
        self._sync_peers()
        return self._lease.staffing(self._host.engine.local)

    @property
    def is_outvoted(self) -> bool:
        """Return whether most hosts are silent, so that the lease may not return for long."""
        return self._lease.phase is LeasePhase.LAPSED

    def _log(self) -> None:
        """Log each lapse and its end, and at a limited rate the hosts that are silent meanwhile."""
        if self.is_new or self._host.engine.is_leaving:
            return
        phase = self._lease.phase
        if phase is LeasePhase.LAPSED and self._logged_cause is None:
            self._logged_cause = self.describe_lapse()
            logger.warning(
                "%s; it is not ready until most of them respond, but still reads and writes its own"
                " copy of the keys",
                self._logged_cause,
            )
        elif phase is LeasePhase.HELD and self._logged_cause is not None:
            self._logged_cause = None
            logger.warning("this member has its quorum again")
        elif phase is LeasePhase.HELD and (silent := self.describe_silent_hosts()):
            text = f"this member has its quorum, but {silent}"
            self._host.remark(Remark(f"quorum {sorted(self.silent_hosts())}", text))
