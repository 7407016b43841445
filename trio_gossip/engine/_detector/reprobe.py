"""Repeated probing of a suspect by its accusers.

In SWIM, a suspect is cleared only by its own refutation, and is probed no more often than any other
member. Here each accuser keeps pinging it, so a short outage ends the suspicion quickly and the
evidence stays current. Before a private suspicion is gossiped, a *recheck* through new
intermediaries tests whether only this member is unable to reach the suspect.

An ack clears a private suspicion. A public suspicion is cleared only by a refutation, because other
members hold it too, but an ack to the final ping postpones the failure.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, Protocol

from trio_gossip._model.events import Reason
from trio_gossip._model.failures import Evidence
from trio_gossip.codec.messages import Suspect
from trio_gossip.engine._detector.probe_round import ProbeRound, RoundOutcome
from trio_gossip.engine._probe import AckPath, Probe

if TYPE_CHECKING:
    from trio_gossip.engine._claims.rules import Claims
    from trio_gossip.engine._detector.suspicion import GradedSuspicion
    from trio_gossip.engine._probe import ProbeTable
    from trio_gossip.engine.membership._table import Entry

FAST_PINGS: Final = 2
"""Number of initial pings to a private suspect that are followed by half the usual interval,
because most outages are short.
"""

BACKOFF_AFTER: Final = 8
"""Number of pings to a public suspect after which an accuser slows down, so that a long pause does
not fill the suspect's receive queues.
"""

BACKOFF_FACTOR: Final = 4
"""Factor by which the ping interval grows after ``BACKOFF_AFTER`` pings."""

RECHECKS: Final = 3
"""Number of rechecks of a private suspicion before it is cleared as ``unconfirmed``."""


class ReprobeListener(Protocol):
    """The receiver of a reprobe's results."""

    def publish(self, name: str, suspicion: GradedSuspicion) -> None:
        """Gossip a private suspicion that a recheck has confirmed."""
        ...

    def add_confirmations(
        self, name: str, suspicion: GradedSuspicion, found: dict[str, Evidence]
    ) -> None:
        """Record the evidence from a failed stream ping to a public suspect."""
        ...


class Reprobe(Probe):
    """The probe of one suspect, which lasts as long as the suspicion.

    An ack to any of the pings proves that the suspect is alive: the sequence number is random, so
    only a receiver of the ping can produce the ack.

    Attributes:
        heard: Engine time of the suspect's latest ack.
        recheck: The running probe round that rechecks a private suspicion, if any.
    """

    def __init__(
        self,
        probes: ProbeTable,
        claims: Claims,
        listener: ReprobeListener,
        entry: Entry,
        suspicion: GradedSuspicion,
    ) -> None:
        super().__init__(probes, entry.member.name, entry.member.address)
        self._claims = claims
        self._listener = listener
        self._entry = entry
        self._suspicion = suspicion
        self._pings = 0
        self._rechecks = 0
        self.timed = entry.member
        self.heard = -math.inf
        self.recheck: ProbeRound | None = None

    def go_public(self) -> None:
        """Cancel any recheck and restart the ping schedule, because the suspicion is now public."""
        self._end_recheck()
        self._pings = 0
        self.step()

    def step(self) -> None:
        """Ping the suspect, and schedule the next ping.

        Every second ping to a public suspect is accompanied by a stream ping. That reveals whether
        a stalled process has since exited, or a silent host has begun to accept connections.
        """
        context = self._context
        is_private = self._suspicion.private
        pause = context.config.reprobe
        if is_private:
            pause /= 2 if self._pings < FAST_PINGS else 1
        elif self._pings >= BACKOFF_AFTER:
            pause *= BACKOFF_FACTOR
        self.ping_suspect()
        if not is_private and self._pings % 2 == 1:
            rto = context.round_trips.timeout(self.name, context.awareness.score)
            self.dial(self._entry.member, 2 * rto)
        self._pings += 1
        self.wait(context.now + pause)

    def ping_suspect(self) -> None:
        """Send one ping, with the accusation attached if the suspicion is public."""
        if self._suspicion.private:
            self.ping(piggyback=True)
        else:
            self.ping(Suspect(self._suspicion.incarnation, self.name, self._context.name))

    def answered(self, path: AckPath) -> None:
        """Record an ack, and clear the suspicion if it is private.

        A public suspicion remains until the suspect refutes it, but the tracker does not declare a
        failure if the final ping was acked.
        """
        self.heard = self._context.now
        if path is AckPath.DIRECT:
            self._context.guard.heard()
        if self._suspicion.private:
            self._claims.clear_suspicion(self.name, Reason.ANSWERED)

    def stream_failed(self, found: Evidence) -> None:
        if self._context.config.kernel_evidence:
            self._listener.add_confirmations(
                self.name, self._suspicion, {self._context.name: found}
            )

    def end(self) -> None:
        self._end_recheck()
        super().end()

    # -- rechecking a private suspicion -------------------------------------------------

    def start_recheck(self) -> None:
        """Probe through new intermediaries, to decide whether to gossip the suspicion."""
        suspicion = self._suspicion
        member = self._entry.member
        probe = ProbeRound(
            self._probes, self._claims, member, suspicion.incarnation, self._recheck_ended
        )
        if probe.start(wide=True, besides=suspicion.found):
            self.recheck = probe
        else:
            self._unconfirmed()

    def _end_recheck(self) -> None:
        if self.recheck is not None:
            self.recheck.end()
            self.recheck = None

    def _recheck_ended(self, probe: ProbeRound, outcome: RoundOutcome) -> None:
        self.recheck = None
        suspicion = self._suspicion
        guard = self._context.guard
        if outcome is RoundOutcome.ANSWERED:
            self._claims.clear_suspicion(self.name, Reason.ANSWERED)
            return
        if outcome is RoundOutcome.UNANSWERED:
            for accuser, evidence in probe.findings.items():
                suspicion.confirm(accuser, evidence)
            # Publish without confirmation if there is no intermediary, or if this member has been
            # isolated for so long that all the others may be gone. A closed port that only this
            # member has seen does not shorten that wait.
            alone = not probe.intermediaries or (
                guard.isolated and self._context.now >= guard.trusted_at
            )
            if alone or probe.nacks or suspicion.evidence is Evidence.REFUSED:
                self._listener.publish(self.name, suspicion)
                return
        self._unconfirmed()

    def _unconfirmed(self) -> None:
        """Schedule another recheck, or clear the suspicion after the last.

        No other member confirmed the suspicion, so the fault may be local.
        """
        context = self._context
        self._rechecks += 1
        if self._rechecks < RECHECKS:
            context.timers.set(("suspicion", self.name), context.now + 2 * context.config.reprobe)
        else:
            self._claims.clear_suspicion(self.name, Reason.UNCONFIRMED)
