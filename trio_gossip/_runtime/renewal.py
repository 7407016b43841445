"""The renewal of connections after an outage.

TCP doubles its pause with each retransmission. So when a link is back, a connection may stay silent
for as long again as the outage has lasted, whereas a new one works at once.

The failure detector does not say which links are down. In a short outage it suspects only some of
the peers that are cut off, and a gossiped suspicion is about the accuser's link. So a member
*checks* with pings: the link to a peer that others accuse, and all its links if its own probe
starts a suspicion. A link is silent if the first pings are lost. How late their acks are does not
matter, so distance and pauses renew nothing.

Only the end that has dialled renews a connection. The other end could only close it, which would
cut what is in flight, and the news would wait for the same retransmission.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.events import (
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberReaped,
    MemberRecovered,
    MemberSuspected,
    Reason,
)
from trio_gossip._model.failures import Evidence
from trio_gossip._model.members import MemberState
from trio_gossip._runtime.host import Feature

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.events import MemberEvent
    from trio_gossip._model.members import Member
    from trio_gossip._runtime.host import DriverHost

_FIRST_PINGS: Final = 2  # one lost datagram is no outage
_FIRST_PING_SECONDS: Final = 0.1
_PING_SECONDS: Final = 0.5
_ACK_SECONDS: Final = 2.0
_REST_SECONDS: Final = 2.0  # between two checks of a link, however many suspicions there are

CHECKS_AT_ONCE: Final = 128
"""Maximum number of peers that are pinged at a time to find the links that an outage has cut. The
others wait for their turn, which leaves room for the failure detector's pings. If a link is back
before its turn, its connections wait for TCP.
"""


class Renewal(Feature):
    """The feature that tells when the silence of a peer begins and ends."""

    def __init__(self, host: DriverHost) -> None:
        self._host = host
        self._silences = host.silences
        self._due: set[str] = set()
        """The peers whose links wait for a check."""
        self._checking: set[str] = set()
        """The peers for which a task runs the checks."""
        self._limiter = trio.CapacityLimiter(CHECKS_AT_ONCE)

    def member_changed(self, event: MemberEvent) -> None:
        """Begin or end the silence of one peer."""
        peer = event.member
        if isinstance(event, MemberLeft | MemberReaped) or event.reason is Reason.RESTARTED:
            self._silences.forget(peer.name)
        elif isinstance(event, MemberSuspected | MemberFailed):
            self._accused(event)
        elif event.reason is Reason.UNCONFIRMED:
            # The suspicion was dropped without a response, and no event will tell of one.
            self._check_soon(peer.name)
        elif isinstance(event, MemberRecovered | MemberJoined):
            self._responded(peer)

    def contact_changed(self) -> None:
        """Begin or end the silence of all peers, since an isolated member suspects only a few."""
        host = self._host
        for peer in filter(self._is_unsuspected_peer, host.engine.members()):
            if host.engine.is_isolated:
                self._silences.begin(peer.name)
            else:
                self._responded(peer)

    def _accused(self, event: MemberSuspected | MemberFailed) -> None:
        """Begin or check the silence of an accused peer, and look for others that are cut off."""
        accused = event.member.name
        # The host of a stalled process acknowledges what it is sent, so TCP does not back off.
        if event.evidence is Evidence.STALLED:
            return

        is_hearsay = event.reason in (Reason.ACCUSED, Reason.SYNCED)
        if is_hearsay and event.member.is_active:  # a failed member cannot be pinged
            self._check_soon(accused)
        else:
            self._silences.begin(accused)

        if event.evidence is Evidence.REFUSED:  # a closed port is no sign of an outage
            return
        # Only a few members find a fault by themselves. If all that hear of it checked their links,
        # each failure would cost a ping for every pair of members.
        if event.reason is not Reason.PROBE_FAILED:
            return
        for name in self._silences.dialled():
            peer = self._host.engine.member(name)
            if name != accused and peer is not None and self._is_unsuspected_peer(peer):
                self._check_soon(name)

    def _is_unsuspected_peer(self, member: Member) -> bool:
        # A suspect has its own evidence, and its own event when it responds.
        return member.state is MemberState.ALIVE and member.name != self._host.config.name

    def _responded(self, peer: Member) -> None:
        if self._host.engine.is_leaving:  # peers would refuse the new connections
            self._silences.forget(peer.name)
        else:
            self._silences.end(peer)

    def _check_soon(self, name: str) -> None:
        self._due.add(name)
        if name not in self._checking:
            self._checking.add(name)
            self._host.nursery.start_soon(self._check_while_due, name)

    async def _check_while_due(self, name: str) -> None:
        while name in self._due:
            async with self._limiter:
                self._due.remove(name)
                peer = self._host.engine.member(name)
                if peer is not None and peer.is_active:
                    await self._check(peer)
            await trio.sleep(_REST_SECONDS)
        self._checking.remove(name)

    async def _check(self, peer: Member) -> None:
        """Ping a peer until it responds, or until TCP has given its connections up anyway."""
        patience = self._host.config.floor_stalled
        self._silences.doubt(peer)
        pings = 0
        # The error means that the peer has gone, or that too many commands are in progress.
        with trio.move_on_after(patience), suppress(LocalProtocolError):
            while self._silences.stale(peer):
                pings += 1
                if pings <= _FIRST_PINGS:
                    self._ping(peer, patience, settle=self._silences.dismiss)
                    await trio.sleep(_FIRST_PING_SECONDS)
                else:
                    self._ping(peer, _ACK_SECONDS, settle=self._silences.confirm)
                    await trio.sleep(_PING_SECONDS)
        # If no ack has come, the peer's recovery has to restart the dials that hang by then.
        self._silences.confirm(peer.name)

    def _ping(self, peer: Member, timeout: float, settle: Callable[[str], None]) -> None:
        """Send a ping whose ack settles the doubt about a link, and ends its silence."""

        def on_ack() -> None:
            settle(peer.name)
            self._responded(peer)

        self._host.start_command(self._host.engine.ping, peer.name, timeout, on_success=on_ack)
