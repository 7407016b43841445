"""What the rest of an engine asks of a failure detector: of the side that looks for failures, and
of the side that judges, which says how long a suspect has and who knows.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING

import attrs

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip._model.failures import Evidence
    from trio_gossip._model.members import Member
    from trio_gossip.codec.messages import Record, Suspect
    from trio_gossip.engine._claims.origin import Origin
    from trio_gossip.engine.membership._table import Entry


@attrs.frozen(slots=True)
class Grounds:
    """Why a member is suspected or failed; the attributes are those of events."""

    accusers: tuple[str, ...] = ()
    tried: tuple[str, ...] = ()
    evidence: Evidence | None = None
    testimony: tuple[tuple[str, Evidence], ...] = ()
    steps: tuple[tuple[str, float], ...] = ()


class BaseSuspicion(ABC):
    """One suspicion of one incarnation, by whatever rules.

    Attributes:
        incarnation: the incarnation that is suspected.
    """

    __slots__ = ()

    incarnation: int

    @property
    def private(self) -> bool:
        """Whether nobody else was told yet."""
        return False

    @abstractmethod
    def accusation(self, name: str, now: float) -> Suspect:
        """The accusation as others are to hear it."""

    @abstractmethod
    def grounds(self, now: float) -> Grounds:
        """What an event says of it."""


class SuspicionPolicy(ABC):
    """Suspicions begin, are confirmed and end here; the table is the business of ``Claims``."""

    @abstractmethod
    def admitted(self, claim: Suspect, origin: Origin) -> Suspect | None:
        """An accusation without those accusers who cannot be believed; None if nobody is left."""

    @abstractmethod
    def start(self, claim: Suspect, entry: Entry, tried: tuple[str, ...]) -> BaseSuspicion:
        """Begin a suspicion and set its timer."""

    @abstractmethod
    def confirm(self, claim: Suspect, entry: Entry, tried: tuple[str, ...]) -> None:
        """Another accusation of the same incarnation."""

    @abstractmethod
    def expired(self, name: str) -> None:
        """Timer: the time of a suspect is over, or a step of it is."""

    @abstractmethod
    def dropped(self, name: str, suspicion: BaseSuspicion) -> None:
        """A suspicion has ended, in whatever way."""

    @abstractmethod
    def listed(self, record: Record, entry: Entry | None, origin: Origin) -> bool:
        """A peer's table has a member suspect or failed; False to have it weighed as an
        accusation by us.
        """

    def refutation_recipients(self, claim: Suspect) -> tuple[str, ...]:
        """The members that should hear our refutation of an accusation directly."""
        del claim
        return ()

    def shown(self, member: Member) -> Member:
        """A member as others are to hear of it."""
        return member


class Detector(ABC):
    """Probes the other members while this one takes part."""

    silent_rounds = 0
    """Probes in a row in which no helper spoke either, under rules that draw nothing from that."""

    @abstractmethod
    def start(self) -> None:
        """Begin, at a random moment so that members do not probe in step."""

    @abstractmethod
    def stop(self) -> None:
        """Stop; what is under way comes to nothing."""

    def port_closed(self, address: Address) -> None:
        """The network says that nobody listens at the address of a member (ICMP)."""
        del address
