"""A suspect is asked again and again by those who accuse it; and before anybody is told of it,
others are asked if only we fail to reach it.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, Protocol

from trio_gossip._model.events import Reason
from trio_gossip._model.failures import Evidence
from trio_gossip.codec.messages import Suspect
from trio_gossip.engine._detector.probe_round import Outcome, ProbeRound
from trio_gossip.engine._probe import Probe, Way

if TYPE_CHECKING:
    from trio_gossip.engine._claims.rules import Claims
    from trio_gossip.engine._detector.suspicion import GradedSuspicion
    from trio_gossip.engine._probe import ProbeTable
    from trio_gossip.engine.membership._table import Entry

FAST_PINGS: Final = 2
"""Pings of a private suspect that follow each other in half of the time: most outages are short."""

BACKOFF_AFTER: Final = 8
"""Pings after which an accuser asks at a slower pace: a process that stands still for long must
not find its queues full."""

BACKOFF_FACTOR: Final = 4
"""By how much slower."""

RECHECKS: Final = 3
"""Times that helpers are asked about a private suspect before it is let go as ``unconfirmed``."""


class Listener(Protocol):
    """Hears what an interview finds."""

    def publish(self, name: str, suspicion: GradedSuspicion) -> None:
        """A private suspicion is confirmed."""
        ...

    def add_confirmations(
        self, name: str, suspicion: GradedSuspicion, found: dict[str, Evidence]
    ) -> None:
        """A stream to a public suspect came to this."""
        ...


class Reprobe(Probe):
    """Asks one suspect for as long as it is one. The answer to any of the pings is a sign of life:
    nobody who has not seen a ping can make it up.

    Attributes:
        heard: when the suspect last answered this node.
        recheck: the attempt in which helpers are asked about a private suspect.
    """

    def __init__(
        self,
        probes: ProbeTable,
        claims: Claims,
        listener: Listener,
        entry: Entry,
        suspicion: GradedSuspicion,
    ) -> None:
        super().__init__(probes, entry.member.name, entry.member.address)
        self._claims = claims
        self._listener = listener
        self._entry = entry
        self._suspicion = suspicion
        self._pings = self._rechecks = 0
        self.heard = -math.inf
        self.recheck: ProbeRound | None = None

    def go_public(self) -> None:
        """The cluster was told: helpers are not asked any more, and the pace begins anew."""
        self._end_recheck()
        self._pings = 0
        self.step()

    def step(self) -> None:
        """An accuser asks again. A stream shows whether a stalled process has gone meanwhile, or a
        silent one has come to accept.
        """
        context, is_private = self._context, self._suspicion.private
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
        """Ping the suspect once, with the accusation if that is public."""
        if self._suspicion.private:
            self.ping(piggyback=True)
        else:
            self.ping(Suspect(self._suspicion.incarnation, self.name, self._context.name))

    def answered(self, way: Way) -> None:
        """The suspect lives: what nobody else heard of is over. The rest is not over before its
        refutation, but cannot end in a verdict now.
        """
        self.heard = self._context.now
        if way is Way.DIRECT:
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

    # -- is it only we who fail to reach it? --------------------------------------------

    def start_recheck(self) -> None:
        """Ask other helpers than before; what comes of it is told, or the suspicion ends."""
        suspicion, member = self._suspicion, self._entry.member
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

    def _recheck_ended(self, probe: ProbeRound, outcome: Outcome) -> None:
        self.recheck = None
        suspicion, guard = self._suspicion, self._context.guard
        if outcome is Outcome.ANSWERED:
            self._claims.clear_suspicion(self.name, Reason.ANSWERED)
            return
        if outcome is Outcome.FOUND:
            for accuser, evidence in probe.findings.items():
                suspicion.confirm(accuser, evidence)
            # Found although we are cut off: nobody has confirmed anything for too long. A closed
            # port that we alone have seen is no reason to wait less for that.
            alone = not probe.helpers or (guard.isolated and self._context.now >= guard.trusted_at)
            if alone or probe.nacks or suspicion.evidence is Evidence.REFUSED:
                self._listener.publish(self.name, suspicion)
                return
        self._unconfirmed()

    def _unconfirmed(self) -> None:
        """Nobody else failed to reach it: perhaps it is us. Try again a little later, or let go."""
        context = self._context
        self._rechecks += 1
        if self._rechecks < RECHECKS:
            context.timers.set(("suspicion", self.name), context.now + 2 * context.config.reprobe)
        else:
            self._claims.clear_suspicion(self.name, Reason.UNCONFIRMED)
