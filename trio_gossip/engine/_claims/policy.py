"""The interfaces between the membership rules and a failure detector.

They follow SWIM's division into probing and suspicion. A :class:`Detector` probes members. A
:class:`SuspicionPolicy` decides how long a suspicion lasts and when it is gossiped. ``_detector``
implements each twice: for the evidence detector, and for memberlist's rules.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING

import attrs

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip._model.failures import Evidence
    from trio_gossip._model.members import Member
    from trio_gossip.codec.messages import Dead, Record, Suspect
    from trio_gossip.engine._claims.origin import ClaimOrigin
    from trio_gossip.engine._turn.lateness import TimedAck
    from trio_gossip.engine.membership._table import Entry


@attrs.frozen(slots=True)
class Grounds:
    """The basis of a suspicion or failure. The attributes match those of membership events."""

    accusers: tuple[str, ...] = ()
    tried: tuple[str, ...] = ()
    evidence: Evidence | None = None
    testimony: tuple[tuple[str, Evidence], ...] = ()
    steps: tuple[tuple[str, float], ...] = ()


class BaseSuspicion(ABC):
    """Base class for a suspicion of one incarnation of a member.

    Attributes:
        incarnation: The suspected incarnation.
    """

    __slots__ = ()

    incarnation: int

    @property
    def private(self) -> bool:
        """Return whether the suspicion has not been gossiped yet."""
        return False

    @abstractmethod
    def accusation(self, name: str, now: float) -> Suspect:
        """Return the suspect message to gossip."""

    @abstractmethod
    def grounds(self, now: float) -> Grounds:
        """Return the details of this suspicion for a membership event."""


class SuspicionPolicy(ABC):
    """The rules by which suspicions start, are confirmed and expire.

    A policy owns the suspicion timers. It changes the membership table only through ``Claims``.
    """

    @abstractmethod
    def filter_accusers(self, claim: Suspect, origin: ClaimOrigin) -> Suspect | None:
        """Return the accusation without its untrusted accusers, or None if no accuser remains."""

    @abstractmethod
    def start(self, claim: Suspect, entry: Entry, tried: tuple[str, ...]) -> BaseSuspicion:
        """Create a suspicion and set its timer."""

    @abstractmethod
    def confirm(self, claim: Suspect, entry: Entry, tried: tuple[str, ...]) -> None:
        """Handle a further accusation of the suspected incarnation."""

    @abstractmethod
    def on_timeout(self, name: str) -> None:
        """Handle the expiry of a suspicion, or of one of its stages (timer callback)."""

    @abstractmethod
    def on_removed(self, name: str, suspicion: BaseSuspicion) -> None:
        """Release the timers and probes of a suspicion that has ended for any reason."""

    @abstractmethod
    def intercept_record(self, record: Record, entry: Entry | None, origin: ClaimOrigin) -> bool:
        """Handle a member that a peer's table lists as suspect or failed.

        Return False to have the caller treat the record as an accusation by this member.
        """

    def intercept_verdict(self, claim: Dead, entry: Entry) -> bool:
        """Handle another member's verdict on an active member.

        Return False to have the caller take the verdict over, as memberlist always does.
        """
        return False

    def refutation_recipients(self, claim: Suspect) -> tuple[str, ...]:
        """Return the names of the members that get our refutation of ``claim`` directly."""
        return ()

    def shown(self, member: Member) -> Member:
        """Return ``member`` as it is reported to peers, which hides a private suspicion."""
        return member


class Detector(ABC):
    """The component that probes other members while this member is in the cluster."""

    silent_rounds = 0
    """Number of consecutive probes in which no intermediary responded either. Only memberlist's
    rules, which have no notion of isolation, maintain it.
    """

    @abstractmethod
    def start(self) -> None:
        """Start probing at a random offset, so that members do not synchronize."""

    @abstractmethod
    def stop(self) -> None:
        """Stop probing, and abandon the probes in progress."""

    def port_closed(self, address: Address) -> None:
        """Handle an ICMP "port unreachable" error for ``address``."""
        del address

    def on_timed_ack(self, ack: TimedAck) -> None:
        """Handle the direct ack of a timed probe, which may have ended already."""
        del ack
