"""Recognition of distant members, whose acks arrive only after their probes have ended.

Among near members, a probe ends long before the ack of a member that is far away, or behind a full
buffer. Its round-trip time would never be measured, and every probe would suspect it again.

Late acks alone prove little, because a process that pauses again and again sends them too. But such
a process acks all waiting pings at once. Only a slow path keeps the acks apart, if their pings were
under way at the same time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from trio_gossip._model.config.settings import Config
    from trio_gossip._model.members import Member
    from trio_gossip.engine._turn.rtt import RoundTrips

SIMILAR_FACTOR: Final = 2.0
"""Greatest ratio between two round-trip times that count as similar."""


class TimedAck(NamedTuple):
    """A direct ack, with the times that were measured for it.

    Attributes:
        member: The state of the ack's sender when the probe started.
        pinged: Engine time of the first ping with the ack's sequence number.
        arrived: Engine time of the ack.
        is_late: True if the probe had already ended.
    """

    member: Member
    pinged: float
    arrived: float
    is_late: bool

    @property
    def seconds(self) -> float:
        """Return the round-trip time, which is too long if the first ping was lost."""
        return self.arrived - self.pinged

    def is_from(self, member: Member) -> bool:
        """Return whether the ack came from the process that ``member`` describes."""
        if member.address != self.member.address or member.life != self.member.life:
            return False
        # If a member reports no life, any new incarnation may be a restart.
        return member.life != 0 or member.incarnation == self.member.incarnation


class _Unconfirmed(NamedTuple):
    """A late ack, and the engine time of the last ack that its probe's repeated pings have got."""

    ack: TimedAck
    last_arrived: float


class Lateness:
    """A record of which members are distant, which holds only members of the table.

    A member is distant from the second of two similarly late acks until its next prompt one. Both
    changes replace its round-trip estimate, which smoothing would take many probes to correct.
    """

    __slots__ = ("_config", "_distant", "_round_trips", "_unconfirmed")

    def __init__(self, config: Config, round_trips: RoundTrips) -> None:
        self._config = config
        self._round_trips = round_trips
        self._unconfirmed: dict[str, _Unconfirmed] = {}
        """The latest late ack of each member that may only have paused."""
        self._distant: dict[str, TimedAck] = {}
        """The latest ack of each distant member."""

    def record(self, ack: TimedAck) -> None:
        """Decide from a direct ack whether its sender is distant."""
        name = ack.member.name
        is_prompt = ack.seconds < self._config.rto_floor
        if is_prompt:
            if name in self._distant:
                self._round_trips.replace(name, ack.seconds)
            self.forget(name)
        elif self.is_distant(ack.member):
            self._distant[name] = ack
        elif self._confirms_delay(ack):
            del self._unconfirmed[name]
            self._distant[name] = ack
            self._round_trips.replace(name, ack.seconds)
        elif ack.is_late:
            self._unconfirmed[name] = _Unconfirmed(ack, ack.arrived)

    def record_repeat(self, ack: TimedAck, now: float) -> None:
        """Note that the probe which got the late ``ack`` has got another, for a repeated ping."""
        name = ack.member.name
        if name in self._unconfirmed and self._unconfirmed[name].ack is ack:
            self._unconfirmed[name] = _Unconfirmed(ack, now)

    def _confirms_delay(self, ack: TimedAck) -> bool:
        """Return whether ``ack`` follows a late ack in a way that a pause does not explain."""
        unconfirmed = self._unconfirmed.get(ack.member.name)
        if unconfirmed is None or not unconfirmed.ack.is_from(ack.member):
            return False
        first, last_arrived = unconfirmed
        # A probe repeats its ping after half of its timeout, which is at least ``rto_floor``.
        apart = self._config.rto_floor / 2
        if last_arrived - first.arrived > apart:
            # No pause explains the first probe's acks. A suspect's next ping follows this soon.
            pinged_by = first.arrived + self._config.reprobe
        else:
            # The second ping must have been early enough to wait for the end of the same pause.
            pinged_by = first.arrived - apart
        is_successive = first.pinged < ack.pinged < pinged_by
        is_similar = 1 / SIMILAR_FACTOR <= ack.seconds / first.seconds <= SIMILAR_FACTOR
        came_together = ack.arrived - first.arrived < self._config.rto_floor
        return is_successive and is_similar and not came_together

    def is_distant(self, member: Member) -> bool:
        """Return whether late acks have shown that the path to this process is slow."""
        latest = self._distant.get(member.name)
        return latest is not None and latest.is_from(member)

    def is_congested(self, member: Member) -> bool:
        """Return whether a distant member's latest ack took longer than even ``rto_ceil``."""
        if not self.is_distant(member):
            return False
        return self._distant[member.name].seconds > self._config.rto_ceil

    def forget(self, name: str) -> None:
        """Discard the acks of a member that has been reaped, or has acked promptly."""
        self._unconfirmed.pop(name, None)
        self._distant.pop(name, None)
