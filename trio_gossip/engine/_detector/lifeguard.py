"""memberlist's rules: whom to probe, when to ask helpers, what a silence means, how long a suspect
has.

Its schedule (``docs/detector_rules`` has the timeline): one round per probe interval, in a shuffled
round robin; direct ping, then helpers and a stream, then suspicion. The time of a suspect falls
with the logarithm of its accusers (Lifeguard's LHA-Suspicion).
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

import attrs

from trio_gossip._model.events import Reason
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Dead, Suspect
from trio_gossip.engine._claims.origin import OWN
from trio_gossip.engine._claims.policy import BaseSuspicion, Detector, Grounds, SuspicionPolicy
from trio_gossip.engine._detector.probe_round import DetectorProbe
from trio_gossip.engine._queue.pace import confirmations_wanted, suspicion_minimum

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.members import Member
    from trio_gossip.codec.messages import Record
    from trio_gossip.engine._claims.origin import Origin
    from trio_gossip.engine._claims.rules import Claims
    from trio_gossip.engine._context import Context
    from trio_gossip.engine._probe import ProbeTable, Way
    from trio_gossip.engine.membership._table import Entry


class LifeguardProbe(DetectorProbe):
    """One round. ``ended`` hears whether it has failed."""

    def __init__(
        self, probes: ProbeTable, target: Member, ended: Callable[[LifeguardProbe, bool], None]
    ) -> None:
        super().__init__(probes, target)
        self._ended = ended
        self._ends = self.began + self._context.awareness.scale(self._context.config.probe_interval)
        self._is_late = False
        """Whether the time for a direct answer is over."""

    def start(self) -> None:
        """Ping. A suspect learns of it from the very ping that it can answer: the buddy system."""
        context, target = self._context, self.target
        self.wait(min(context.now + context.config.probe_timeout, self._ends))
        if target.state is MemberState.SUSPECT:
            self.ping(Suspect(target.incarnation, target.name, context.name))
        else:
            self.ping(piggyback=True)

    def step(self) -> None:
        """No answer in time: ask helpers and try a stream, or judge when that was done."""
        context = self._context
        if self._is_late:
            context.counters.increment("probe_failed")
            # Each helper that stayed silent is a sign that it is we who cannot hear. Without
            # helpers, the failure itself is one.
            context.awareness.apply(len(self.helpers) - len(self.nacks) if self.helpers else 1)
            self._ended(self, True)
            return
        self._is_late = True
        self.record_loss(lost=True)
        self.wait(self._ends)
        helpers = context.peers(context.config.indirect_probes, besides=self.target)
        self.ping_indirect(helpers, self._ends - context.now, piggyback=True)
        self.dial(self.target, self._ends - context.now)

    def answered(self, way: Way) -> None:
        self._context.awareness.apply(-1)
        self.record_ack(way, is_prompt=not self._is_late)
        self._ended(self, False)


class Prober(Detector):
    """Runs one probe after another; a failed one becomes a suspicion."""

    def __init__(self, probes: ProbeTable, claims: Claims) -> None:
        self._context = probes.context
        self._probes = probes
        self._claims = claims
        self._probe: LifeguardProbe | None = None
        self._tick_missed = False

    def start(self) -> None:
        """Begin, at a random moment of the interval so that members do not probe in step."""
        context = self._context
        delay = context.rng.random() * context.config.probe_interval
        context.timers.set(("probe_tick", 0), context.now + delay)

    def stop(self) -> None:
        """Stop probing; a running probe comes to nothing."""
        self._context.timers.cancel(("probe_tick", 0))
        self._tick_missed = False
        if self._probe is not None:
            self._ended(self._probe, False)

    def tick(self) -> None:
        """Timer: start the next round. One tick that falls into a long round is made up for."""
        context = self._context
        context.timers.set(("probe_tick", 0), context.now + context.config.probe_interval)
        if self._probe is not None:
            self._tick_missed = True
            return
        entry = context.table.next_in_walk(self._wanted, context.rng)
        if entry is None:
            return
        probe = LifeguardProbe(self._probes, entry.member, self._ended)
        if probe.number() is not None:
            if context.awareness.score:
                context.counters.increment("probe_degraded")
            self._probe = probe
            probe.start()

    def _wanted(self, entry: Entry) -> bool:
        return entry is not self._context.me and entry.member.is_active

    def _ended(self, probe: LifeguardProbe, has_failed: bool) -> None:
        context = self._context
        self._probe = None
        probe.end()
        if not has_failed or probe.nacks:
            self.silent_rounds = 0
        elif probe.helpers:
            self.silent_rounds += 1
        if self._tick_missed:
            self._tick_missed = False
            context.timers.set(("probe_tick", 0), context.now)
        if has_failed:
            accusation = Suspect(probe.target.incarnation, probe.name, context.name)
            self._claims.accusation(accusation, OWN, probe.tried())


@attrs.define(slots=True, weakref_slot=False)
class Suspicion(BaseSuspicion):
    """One suspicion of one incarnation.

    The deadline is *computed* from what is known, so there is no timer to be re-armed wrongly:
    it falls with the logarithm of the number of independent accusers.

    Attributes:
        incarnation: the incarnation that is suspected.
        started: engine time of the first accusation.
        minimum, maximum: seconds with ``wanted`` confirmations and with none.
        wanted: confirmations after which nothing more is gained (K).
        accusers: their names in order; the first does not count as a confirmation.
        tried: the ways in which this node itself tried to reach the suspect.
    """

    incarnation: int
    started: float
    minimum: float
    maximum: float
    wanted: int
    accusers: list[str]
    tried: tuple[str, ...] = ()

    @property
    def confirmations(self) -> int:
        """Independent accusers beside the first."""
        return len(self.accusers) - 1

    def confirm(self, accuser: str) -> bool:
        """Count an accuser; False when that is no news: known already, or enough of them."""
        if self.confirmations >= self.wanted or accuser in self.accusers:
            return False
        self.accusers.append(accuser)
        return True

    @property
    def timeout(self) -> float:
        """Seconds from the start to the verdict, cut to milliseconds as memberlist does."""
        if self.wanted < 1:
            return self.minimum
        share = math.log(self.confirmations + 1) / math.log(self.wanted + 1)
        raw = self.maximum - (self.maximum - self.minimum) * share
        return max(self.minimum, math.floor(1000 * raw) / 1000)

    @property
    def deadline(self) -> float:
        """Engine time at which the suspect is declared failed."""
        return self.started + self.timeout

    def accusation(self, name: str, now: float) -> Suspect:
        """The first accusation, as it came."""
        del now
        return Suspect(self.incarnation, name, self.accusers[0])

    def grounds(self, now: float) -> Grounds:
        """What an event says of it."""
        del now
        return Grounds(tuple(self.accusers), self.tried)


class Lifeguard(SuspicionPolicy):
    """Lifeguard's LHA-Suspicion, as memberlist has it."""

    def __init__(self, context: Context, claims: Claims) -> None:
        self._context = context
        self._claims = claims

    def admitted(self, claim: Suspect, origin: Origin) -> Suspect | None:
        return claim

    def start(self, claim: Suspect, entry: Entry, tried: tuple[str, ...]) -> Suspicion:
        context = self._context
        config = context.config
        n = context.table.active
        minimum = suspicion_minimum(config.suspicion_mult, n, config.probe_interval)
        suspicion = Suspicion(
            incarnation=claim.incarnation,
            started=context.now,
            minimum=minimum,
            maximum=minimum * config.suspicion_max_timeout_mult,
            wanted=confirmations_wanted(config.suspicion_mult, n),
            accusers=[claim.accuser],
            tried=tried,
        )
        context.timers.set(("suspicion", claim.name), suspicion.deadline)
        return suspicion

    def confirm(self, claim: Suspect, entry: Entry, tried: tuple[str, ...]) -> None:
        context = self._context
        suspicion = self._of(claim.name)
        if claim.accuser == context.name and tried:
            suspicion.tried = tried
        accuser = context.table.get(claim.accuser)
        if accuser is None or not accuser.member.is_active:
            context.counters.increment("accuser_unknown")  # names are free: they must not add up
            return
        if suspicion.confirm(claim.accuser):
            # Never in the past: a deadline that a wake-up could not have met looks like a stall.
            context.timers.set(("suspicion", claim.name), max(context.now, suspicion.deadline))
            context.enqueue_broadcast(claim)
            context.counters.increment("suspicion_confirmed")

    def expired(self, name: str) -> None:
        """Timer: a suspect did not refute in time. Declare it failed."""
        suspicion = self._of(name)
        if suspicion.confirmations < suspicion.wanted:
            self._context.counters.increment("suspicion_unconfirmed")
        accusation = Dead(suspicion.incarnation, name, self._context.name)
        self._claims.fail(accusation, Reason.SUSPICION_EXPIRED)

    def dropped(self, name: str, suspicion: BaseSuspicion) -> None:
        self._context.timers.cancel(("suspicion", name))

    def listed(self, record: Record, entry: Entry | None, origin: Origin) -> bool:
        return False

    def _of(self, name: str) -> Suspicion:
        suspicion = self._claims.suspicions[name]
        assert isinstance(suspicion, Suspicion), "a suspicion by other rules"
        return suspicion
