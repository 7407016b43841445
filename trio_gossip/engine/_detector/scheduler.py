"""Whom to ask, and when: the ring, the scan, and members about which there is a doubt."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._model.members import MemberState
from trio_gossip._util.token_bucket import TokenBucket
from trio_gossip.codec.messages import Suspect
from trio_gossip.engine._claims.policy import Detector
from trio_gossip.engine._detector.probe_round import Outcome, ProbeRound
from trio_gossip.engine._detector.tracker import SuspicionTracker

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip.engine._claims.rules import Claims
    from trio_gossip.engine._detector.lifelines import Lifelines
    from trio_gossip.engine._detector.responder import PingResponder
    from trio_gossip.engine._probe import ProbeTable
    from trio_gossip.engine.membership._table import Entry

ROUNDS_MAX: Final = 32
"""Attempts under way beyond which a doubt alone begins no further one. The member is told what is
held against it, and the scan comes by anyway."""

CLOSED_PORTS_PER_SECOND: Final = 20.0
"""ICMP answers a second that may begin an attempt; more members than these do not die at once."""

CLOSED_SECONDS: Final = 0.2
"""Seconds for which the neighbours of a member have time to find out why its port is
closed."""

UNHEARD_SECONDS: Final = 1.75
"""Seconds of silence that a failed TCP keepalive on a lifeline stands for: two seconds, less some
doubt, as the first probe may have been the only one that was lost."""

REST_FACTOR: Final = 1.5
"""By how much longer the intervals are while the hosts look after all who are next."""

RING_EVERY: Final = 2
"""One scan in so many asks the next member then: a process may hang while its host holds on."""

RING, SCAN = 0, 1


class ProbeScheduler(Detector):
    """Begins attempts and hands what they find to the inquiry.

    Two loops with one timer. The ring asks the next member in the order of hashed names, so that
    each is asked once in each interval; the scan asks one after another, so that no member depends
    on a single watcher. While lifelines do the work of the ring, there is only a slower scan.
    """

    def __init__(
        self, probes: ProbeTable, claims: Claims, responder: PingResponder, lifelines: Lifelines
    ) -> None:
        context = self._context = probes.context
        self._probes = probes
        self._claims = claims
        self.tracker = SuspicionTracker(probes, claims, responder, self.probe_now)
        self._lifelines = lifelines
        self._closed_ports = TokenBucket(CLOSED_PORTS_PER_SECOND, CLOSED_PORTS_PER_SECOND)
        self._busy: dict[str, ProbeRound] = {}
        self._loops: dict[int, ProbeRound] = {}
        self._rounds = context.rng.randrange(RING_EVERY)
        intervals = {RING: context.config.ring_interval, SCAN: context.config.scan_interval}
        self._intervals = {loop: each for loop, each in intervals.items() if each is not None}
        self._due = dict.fromkeys(self._intervals, 0.0)

    def start(self) -> None:
        phase = self._context.rng.random()
        for loop, interval in self._intervals.items():
            self._due[loop] = self._context.now + phase * interval
        self._context.timers.set(("probe_tick", 0), min(self._due.values()))

    def stop(self) -> None:
        self._context.timers.cancel(("probe_tick", 0))
        self._lifelines.stop()
        self.tracker.stop()
        for probe in self._busy.values():
            probe.end()
        self._busy.clear()
        self._loops.clear()

    def tick(self) -> None:
        """Timer: begin the rounds that are due. Loops of one interval fire together, so that a
        member wakes up once for both.
        """
        context = self._context
        self._lifelines.tick()
        # Suspects need witnesses, and answers are what makes a bad score of our own good again.
        is_calm = not context.awareness.score and not self.tracker.suspects
        is_relaxed = is_calm and self._lifelines.are_watched
        for loop, due in self._due.items():
            if due <= context.now:
                self._due[loop] = context.now + self._intervals[loop] * (
                    REST_FACTOR if is_relaxed else 1
                )
                if loop is SCAN and context.config.ring_interval == context.config.scan_interval:
                    self._due[SCAN] = self._due[RING]
                if loop is SCAN or not is_relaxed:
                    self._round(loop, is_relaxed=is_relaxed)
        context.timers.set(("probe_tick", 0), min(self._due.values()))

    def _round(self, loop: int, *, is_relaxed: bool) -> None:
        """Ask somebody; one that comes while the last attempt of its loop goes on is left out."""
        context = self._context
        if loop in self._loops:
            context.counters.increment("probe_skipped")
            return
        self._rounds += loop is SCAN
        entry = None
        if loop is RING or (is_relaxed and self._rounds % RING_EVERY == 0):
            entry = next(iter(context.successors(context.now, self._is_ring_target, 1)), None)
        if entry is None and loop is SCAN:
            entry = context.table.next_in_walk(self._is_scan_target, context.rng)
        if entry is not None:
            if context.awareness.score:
                context.counters.increment("probe_degraded")
            if (probe := self._start(entry, entry.member.incarnation)) is not None:
                self._loops[loop] = probe
        elif self._busy:  # the ring is asking the only one that there is: take turns
            self._due[loop] = context.now + self._intervals[loop] / 2

    def _is_scan_target(self, entry: Entry) -> bool:
        """Everybody who takes part, but for those that are being asked."""
        name = entry.member.name
        return (
            entry is not self._context.me
            and entry.member.is_active
            and name not in self._busy
            and not self._claims.is_private(name)
        )

    def _is_ring_target(self, entry: Entry) -> bool:
        """A suspect has its accusers; the ring goes on to the next one behind it."""
        return entry.member.state is MemberState.ALIVE and self._is_scan_target(entry)

    def _start(
        self, entry: Entry, accused: int, *, wide: bool = False, accuses: bool = False
    ) -> ProbeRound | None:
        probe = ProbeRound(self._probes, self._claims, entry.member, accused, self._ended)
        if not probe.start(wide=wide, accuses=accuses):
            return None
        self._busy[probe.name] = probe
        return probe

    # -- doubts -------------------------------------------------------------------------

    def probe_now(self, entry: Entry, accused: int, *, wide: bool = False) -> None:
        """There is a doubt about a member: see for ourselves, now.

        A live member hears of what is held against it, and answers with a higher incarnation.
        """
        context = self._context
        member = entry.member
        name = member.name
        if context.leaving:
            return
        busy = name in self._busy or self._claims.is_private(name)
        if not busy and len(self._busy) >= ROUNDS_MAX:
            context.counters.increment("looks_full")
            busy = True
        if busy:
            if not wide:  # it is being asked already, but not told what is held against it
                question = Suspect(accused, name, context.name)
                context.outbox.packet(member.address, name, question, piggyback=False)
            return
        if self._start(entry, accused, wide=wide, accuses=not wide) is not None:
            context.counters.increment("looks")

    def on_fast_probe_unclear(self, name: str) -> None:
        """A lifeline has broken, and a quick look was not clear: try all ways, with patience."""
        self._probe_all_paths(name, lifeline_broke=True)

    def on_keepalive_failed(self, name: str) -> None:
        """Timer: our own host has given up a lifeline, since the other one does not answer."""
        self._probe_all_paths(name, silent_for=UNHEARD_SECONDS)

    def _probe_all_paths(
        self, name: str, *, lifeline_broke: bool = False, silent_for: float = 0.0
    ) -> None:
        context = self._context
        entry = context.table.get(name)
        if entry is None or not entry.member.is_active or context.leaving:
            return
        probe = self._busy.get(name)
        if probe is not None:
            probe.escalate()
        elif entry.member.state is MemberState.SUSPECT:
            self.tracker.backdate(name, silent_for)
        else:
            probe = self._start(entry, entry.member.incarnation, wide=True)
        if probe is not None:
            probe.silent_for = silent_for
            probe.lifeline_broke = lifeline_broke
            probe.closed = self._lifelines.has_ended(name)

    def port_closed(self, address: Address) -> None:
        """An ICMP answer: only a reason to look sooner, since anybody can forge one. Where there
        are lifelines, the neighbours of that member know more, and have a moment to say so.
        """
        context = self._context
        name = context.table.name_at(address)
        entry = None if name is None else context.table.get(name)
        if name is None or entry is None or entry is context.me or context.leaving:
            return
        if (
            name in self._busy
            or entry.member.state is not MemberState.ALIVE
            or ("port_closed", name) in context.timers
            or not self._closed_ports.try_acquire(context.now)
        ):
            return
        if len(self._lifelines):
            context.timers.set(("port_closed", name), context.now + CLOSED_SECONDS)
        else:
            self.check_closed_port(name)

    def check_closed_port(self, name: str) -> None:
        """Timer: nobody has said meanwhile that the member is gone, nor that it is back."""
        entry = self._context.table.get(name)
        if (
            entry is not None
            and entry.member.state is MemberState.ALIVE
            and entry.changed_at <= self._context.now - CLOSED_SECONDS
        ):
            self.probe_now(entry, entry.member.incarnation, wide=True)

    # -- results ------------------------------------------------------------------------

    def _ended(self, probe: ProbeRound, outcome: Outcome) -> None:
        name = probe.target.name
        del self._busy[name]
        for loop, running in list(self._loops.items()):
            if running is probe:
                del self._loops[loop]
        if outcome is Outcome.FOUND and probe.lifeline_broke and probe.is_conclusive:
            self.tracker.declare_ended(probe.target, probe.findings, probe.began)
        elif outcome is Outcome.FOUND:
            self.tracker.accuse(probe)
