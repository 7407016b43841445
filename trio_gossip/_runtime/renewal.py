"""The renewal of connections after an outage.

TCP doubles its pause with each retransmission. So when a link is back, a connection may stay silent
for as long again as the outage has lasted, whereas a new one works at once.

Only the end that has dialled renews a connection. The other end could only close it, which would
cut what is in flight, and the news would wait for the same retransmission.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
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
    from trio_gossip._model.events import MemberEvent
    from trio_gossip._model.members import Member
    from trio_gossip._runtime.host import Host

_PING_SECONDS: Final = 0.5


class Renewal(Feature):
    """The feature that tells from the failure detector's events when a silence begins and ends."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._silences = host.silences
        self._pinged: set[str] = set()

    def member_changed(self, event: MemberEvent) -> None:
        """Begin or end the silence of one peer."""
        peer = event.member
        if isinstance(event, MemberLeft | MemberReaped) or event.reason is Reason.RESTARTED:
            self._silences.forget(peer.name)
        elif isinstance(event, MemberSuspected | MemberFailed):
            # The host of a stalled process acknowledges what it is sent, so TCP does not back off.
            if event.evidence is not Evidence.STALLED:
                self._silences.begin(peer.name)
        elif event.reason is Reason.UNCONFIRMED:
            # The suspicion was dropped without a response, and no event will tell of one.
            if peer.name not in self._pinged:
                self._pinged.add(peer.name)
                self._host.nursery.start_soon(self._ping_while_stale, peer)
        elif isinstance(event, MemberRecovered | MemberJoined):
            self._responded(peer)

    def contact_changed(self) -> None:
        """Begin or end the silence of all peers, since an isolated member suspects only a few."""
        host = self._host
        for peer in host.engine.members():
            # A suspect has its own evidence, and its own event when it responds.
            if peer.state is not MemberState.ALIVE or peer.name == host.config.name:
                continue
            if host.engine.is_isolated:
                self._silences.begin(peer.name)
            else:
                self._responded(peer)

    def _responded(self, peer: Member) -> None:
        if self._host.engine.is_leaving:  # peers would refuse the new connections
            self._silences.forget(peer.name)
        else:
            self._silences.end(peer)

    async def _ping_while_stale(self, peer: Member) -> None:
        """Ping a peer until it responds, or until TCP has given its connections up anyway."""
        host = self._host
        on_ack = partial(self._responded, peer)
        # The error means that the peer has gone.
        with trio.move_on_after(host.config.floor_stalled), suppress(LocalProtocolError):
            while self._silences.stale(peer):
                host.start_command(host.engine.ping, peer.name, on_success=on_ack)
                await trio.sleep(_PING_SECONDS)
        self._pinged.remove(peer.name)
