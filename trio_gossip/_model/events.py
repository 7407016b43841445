"""Cluster events, as immutable values that can be stored, compared and pattern-matched."""

from __future__ import annotations

from enum import StrEnum
from typing import TypeAlias

import attrs

from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import Evidence
from trio_gossip._model.members import Member
from trio_gossip._util.exports import exported_from


@exported_from("trio_gossip")
class Reason(StrEnum):
    """The reason why a member's state changed in the local view."""

    STARTED = "started"
    """The local process started."""
    ANNOUNCED = "announced"
    """The member's alive message arrived, directly or by gossip."""
    SYNCED = "synced"
    """A push/pull exchange brought the update."""
    PROBE_FAILED = "probe_failed"
    """The local process probed the member, and got no ack on any path."""
    ANSWERED = "answered"
    """The member responded while the local suspicion was still private."""
    UNCONFIRMED = "unconfirmed"
    """No other member confirmed the local suspicion while it was still private."""
    ACCUSED = "accused"
    """Another member gossiped a suspicion."""
    SUSPICION_EXPIRED = "suspicion_expired"
    """The member did not refute the suspicion in time."""
    ENDED = "ended"
    """The local process and another member found the member's port closed, and no ping was
    acked.
    """
    REPORTED = "reported"
    """Another member declared the member failed."""
    REFUTED = "refuted"
    """The member refuted an accusation with a higher incarnation."""
    RESTARTED = "restarted"
    """The member's process was replaced by a new process with the same name, which joins in the
    next event.
    """
    TAKEOVER = "takeover"
    """The name appeared at a new address, and the old address does not respond."""
    GOODBYE = "goodbye"
    """The member announced that it is leaving."""
    REAPED = "reaped"
    """The member had been failed or left for ``reap_time`` seconds."""


@exported_from("trio_gossip")
class Delivery(StrEnum):
    """The way in which a message was delivered."""

    BROADCAST = "broadcast"
    DATAGRAM = "datagram"
    STREAM = "stream"


@attrs.frozen
class _MemberChange:
    """The fields that all membership events have in common.

    Attributes:
        member: The member after the change.
        version: The version of the membership table. Each change increments it by one.
        reason: The reason for the change in the local view.
        accusers: The names of the members that suspected this member, first accuser first.
        tried: The paths on which the *local* process probed the member: any of ``"direct"``,
            ``"relayed"`` and ``"stream"``. Empty if the update came from another member.
        health_score: The local health score (Lifeguard) at the time; 0 is healthy.
        evidence: For a suspected or failed member, the kind of evidence that determined the
            suspicion timeout. None for other changes, and with ``detector="memberlist"``.
        testimony: The evidence that each accuser found, first accuser first.
        steps: The steps that led to the change, each with its age in seconds: any of ``"probed"``,
            ``"suspected"``, ``"told"`` (gossiped by any member) and ``"final_ping"``.
    """

    member: Member
    version: int = 0
    reason: Reason = Reason.ANNOUNCED
    accusers: tuple[str, ...] = ()
    tried: tuple[str, ...] = ()
    health_score: int = 0
    evidence: Evidence | None = attrs.field(default=None, kw_only=True)
    testimony: tuple[tuple[str, Evidence], ...] = attrs.field(default=(), kw_only=True)
    steps: tuple[tuple[str, float], ...] = attrs.field(default=(), kw_only=True)


@exported_from("trio_gossip")
@attrs.frozen
class MemberJoined(_MemberChange):
    """A member that was unknown, failed or left became alive."""


@exported_from("trio_gossip")
@attrs.frozen
class MemberUpdated(_MemberChange):
    """An active member changed its metadata, address or versions; ``previous`` is its old value."""

    previous: Member | None = None


@exported_from("trio_gossip")
@attrs.frozen
class MemberSuspected(_MemberChange):
    """A member failed a probe. It is still a member, and can refute the suspicion."""


@exported_from("trio_gossip")
@attrs.frozen
class MemberRecovered(_MemberChange):
    """A suspected member turned out to be alive."""


@exported_from("trio_gossip")
@attrs.frozen
class MemberFailed(_MemberChange):
    """A member was declared failed."""


@exported_from("trio_gossip")
@attrs.frozen
class MemberLeft(_MemberChange):
    """A member left the cluster gracefully."""


@exported_from("trio_gossip")
@attrs.frozen
class MemberReaped(_MemberChange):
    """A failed or left member was removed from the membership table."""


@exported_from("trio_gossip")
@attrs.frozen
class NameConflict:
    """Two live processes use the same member name.

    Both processes see this event, and so does the member that detected the conflict.

    Attributes:
        existing: The member that holds the name in the local table.
        other: The address of the other process.
        holder: The address at which the cluster keeps the name. The process at the other address
            should exit, because its writes and broadcasts reach no one. None if the two processes
            found each other and there is no third member to decide.
    """

    existing: Member
    other: Address
    holder: Address | None = attrs.field(default=None, eq=False)


@exported_from("trio_gossip")
@attrs.frozen
class ContactLost:
    """This process gets no response to its probes, direct or indirect, and considers itself
    isolated.

    It keeps probing, but does not gossip its suspicions. Its member list is frozen and may be
    stale, so do not use it to count a majority while :attr:`.Cluster.is_isolated` is true.
    """


@exported_from("trio_gossip")
@attrs.frozen
class ContactRegained:
    """Another member responded, so this process has stopped being isolated."""


@exported_from("trio_gossip")
@attrs.frozen
class MessageReceived:
    """An application message arrived.

    Attributes:
        sender: The name of the member that originated the message. Empty if the wire format does
            not carry it.
        payload: The message's bytes.
        delivery: The way in which the message was delivered.
        name: The name of the user event, with Serf's wire format.
    """

    sender: str
    payload: bytes
    delivery: Delivery = Delivery.BROADCAST
    name: str = ""


@exported_from("trio_gossip")
@attrs.frozen
class Lagged:
    """This subscriber fell behind, and ``missed`` events were dropped at this point.

    Call :meth:`Cluster.members` to get the current view. Other subscribers are not affected.
    """

    missed: int


MemberEvent: TypeAlias = (
    MemberJoined
    | MemberUpdated
    | MemberSuspected
    | MemberRecovered
    | MemberFailed
    | MemberLeft
    | MemberReaped
)
"""Any change to the membership table."""

Event: TypeAlias = (
    MemberEvent | NameConflict | ContactLost | ContactRegained | MessageReceived | Lagged
)
"""Any event that a subscription yields."""


@exported_from("trio_gossip")
@attrs.frozen
class JoinResult:
    """The result of joining through one seed.

    Attributes:
        seed: The seed as the caller gave it.
        address: The address that responded, or None.
        members: The number of members in the peer's table.
        error: The reason for the failure, or None on success.
    """

    seed: str
    address: Address | None = None
    members: int = 0
    error: Exception | None = None

    @property
    def joined(self) -> bool:
        """Return whether the seed responded and admitted this member."""
        return self.error is None
