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

LOOKS_MAX: Final = 32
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
        self, askings: ProbeTable, claims: Claims, relay: PingResponder, lifelines: Lifelines
    ) -> None:
        node = self._node = askings.node
        self._askings = askings
        self._claims = claims
        self.inquiry = SuspicionTracker(askings, claims, relay, self.look)
        self._lifelines = lifelines
        self._closed_ports = TokenBucket(CLOSED_PORTS_PER_SECOND, CLOSED_PORTS_PER_SECOND)
        self._busy: dict[str, ProbeRound] = {}
        self._loops: dict[int, ProbeRound] = {}
        self._rounds = node.rng.randrange(RING_EVERY)
        intervals = {RING: node.config.ring_interval, SCAN: node.config.scan_interval}
        self._intervals = {loop: each for loop, each in intervals.items() if each is not None}
        self._due = dict.fromkeys(self._intervals, 0.0)

    def start(self) -> None:
        phase = self._node.rng.random()
        for loop, interval in self._intervals.items():
            self._due[loop] = self._node.now + phase * interval
        self._node.timers.set(("probe_tick", 0), min(self._due.values()))

    def stop(self) -> None:
        self._node.timers.cancel(("probe_tick", 0))
        self._lifelines.stop()
        self.inquiry.stop()
        for attempt in self._busy.values():
            attempt.end()
        self._busy.clear()
        self._loops.clear()

    def tick(self) -> None:
        """Timer: begin the rounds that are due. Loops of one interval fire together, so that a
        member wakes up once for both.
        """
        node = self._node
        self._lifelines.tick()
        # Suspects need witnesses, and answers are what makes a bad score of our own good again.
        is_calm = not node.awareness.score and not self.inquiry.suspects
        rests = is_calm and self._lifelines.are_watched
        for loop, due in self._due.items():
            if due <= node.now:
                self._due[loop] = node.now + self._intervals[loop] * (REST_FACTOR if rests else 1)
                if loop is SCAN and node.config.ring_interval == node.config.scan_interval:
                    self._due[SCAN] = self._due[RING]
                if loop is SCAN or not rests:
                    self._round(loop, rests=rests)
        node.timers.set(("probe_tick", 0), min(self._due.values()))

    def _round(self, loop: int, *, rests: bool) -> None:
        """Ask somebody; one that comes while the last attempt of its loop goes on is left out."""
        node = self._node
        if loop in self._loops:
            node.counters.bump("probe_skipped")
            return
        self._rounds += loop is SCAN
        entry = None
        if loop is RING or (rests and self._rounds % RING_EVERY == 0):
            entry = next(iter(node.successors(node.now, self._near, 1)), None)
        if entry is None and loop is SCAN:
            entry = node.table.next_in_walk(self._wanted, node.rng)
        if entry is not None:
            if node.awareness.score:
                node.counters.bump("probe_degraded")
            if (attempt := self._begin(entry, entry.member.incarnation)) is not None:
                self._loops[loop] = attempt
        elif self._busy:  # the ring is asking the only one that there is: take turns
            self._due[loop] = node.now + self._intervals[loop] / 2

    def _wanted(self, entry: Entry) -> bool:
        """Everybody who takes part, but for those that are being asked."""
        name = entry.member.name
        return (
            entry is not self._node.me
            and entry.member.is_active
            and name not in self._busy
            and not self._claims.is_private(name)
        )

    def _near(self, entry: Entry) -> bool:
        """A suspect has its accusers; the ring goes on to the next one behind it."""
        return entry.member.state is MemberState.ALIVE and self._wanted(entry)

    def _begin(
        self, entry: Entry, accused: int, *, wide: bool = False, accuses: bool = False
    ) -> ProbeRound | None:
        attempt = ProbeRound(self._askings, self._claims, entry.member, accused, self._ended)
        if not attempt.begin(wide=wide, accuses=accuses):
            return None
        self._busy[attempt.name] = attempt
        return attempt

    # -- doubts -------------------------------------------------------------------------

    def look(self, entry: Entry, accused: int, *, wide: bool = False) -> None:
        """There is a doubt about a member: see for ourselves, now.

        A live member hears of what is held against it, and answers with a higher incarnation.
        """
        node = self._node
        member = entry.member
        name = member.name
        if node.leaving:
            return
        busy = name in self._busy or self._claims.is_private(name)
        if not busy and len(self._busy) >= LOOKS_MAX:
            node.counters.bump("looks_full")
            busy = True
        if busy:
            if not wide:  # it is being asked already, but not told what is held against it
                question = Suspect(accused, name, node.name)
                node.outbox.packet(member.address, name, question, piggyback=False)
            return
        if self._begin(entry, accused, wide=wide, accuses=not wide) is not None:
            node.counters.bump("looks")

    def doubt(self, name: str) -> None:
        """A lifeline has broken, and a quick look was not clear: try all ways, with patience."""
        self._try_all_ways(name, broke=True)

    def unheard(self, name: str) -> None:
        """Timer: our own host has given up a lifeline, since the other one does not answer."""
        self._try_all_ways(name, unheard=UNHEARD_SECONDS)

    def _try_all_ways(self, name: str, *, broke: bool = False, unheard: float = 0.0) -> None:
        node = self._node
        entry = node.table.get(name)
        if entry is None or not entry.member.is_active or node.leaving:
            return
        attempt = self._busy.get(name)
        if attempt is not None:
            attempt.hurry()
        elif entry.member.state is MemberState.SUSPECT:
            self.inquiry.date_back(name, unheard)
        else:
            attempt = self._begin(entry, entry.member.incarnation, wide=True)
        if attempt is not None:
            attempt.unheard = unheard
            attempt.broke = broke
            attempt.closed = self._lifelines.has_ended(name)

    def port_closed(self, address: Address) -> None:
        """An ICMP answer: only a reason to look sooner, since anybody can forge one. Where there
        are lifelines, the neighbours of that member know more, and have a moment to say so.
        """
        node = self._node
        name = node.table.name_at(address)
        entry = None if name is None else node.table.get(name)
        if name is None or entry is None or entry is node.me or node.leaving:
            return
        if (
            name in self._busy
            or entry.member.state is not MemberState.ALIVE
            or ("port_closed", name) in node.timers
            or not self._closed_ports.take(node.now)
        ):
            return
        if len(self._lifelines):
            node.timers.set(("port_closed", name), node.now + CLOSED_SECONDS)
        else:
            self.look_at_closed_port(name)

    def look_at_closed_port(self, name: str) -> None:
        """Timer: nobody has said meanwhile that the member is gone, nor that it is back."""
        entry = self._node.table.get(name)
        if (
            entry is not None
            and entry.member.state is MemberState.ALIVE
            and entry.changed_at <= self._node.now - CLOSED_SECONDS
        ):
            self.look(entry, entry.member.incarnation, wide=True)

    # -- results ------------------------------------------------------------------------

    def _ended(self, attempt: ProbeRound, outcome: Outcome) -> None:
        name = attempt.target.name
        del self._busy[name]
        for loop, running in list(self._loops.items()):
            if running is attempt:
                del self._loops[loop]
        if outcome is Outcome.FOUND and attempt.broke and attempt.is_clear:
            self.inquiry.convict(attempt.target, attempt.findings, attempt.began)
        elif outcome is Outcome.FOUND:
            self.inquiry.accuse(attempt)
