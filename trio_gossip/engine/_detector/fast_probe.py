"""The quick look: has a process ended whose host has just closed a lifeline?

Its host says so twice, to us and to a helper, by refusing a stream; and it answers no ping. Then
there is nothing to wait for. Anything less clear becomes an ordinary attempt with its usual times.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._model.failures import Evidence
from trio_gossip._util.token_bucket import TokenBucket
from trio_gossip.engine._probe import Probe

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.members import Member
    from trio_gossip.engine._detector.lifelines import Lifelines
    from trio_gossip.engine._detector.scheduler import ProbeScheduler
    from trio_gossip.engine._probe import ProbeTable, Way
    from trio_gossip.engine.membership._table import Entry

FAST_PROBES_PER_SECOND: Final = 20.0
"""Quick looks that may begin in a second; the probes find the members left out."""

PING_SECONDS: Final = 0.01
"""Seconds between two pings at least: a single one may get lost, and an answer to any of them is a
sign of life."""

PINGS_MAX: Final = 8
"""Pings of one quick look within the time that a live member needs to answer; the next one
waits."""

NEIGHBOURS: Final = 2
"""Helpers that have lifelines to the same member, where there are such: they have heard of it."""

REDIALS: Final = 3
"""Further streams when the first one was taken and broke at once: a host closes the sockets of a
process one after another, and the one that listens may be the last."""

LOSSY_FACTOR: Final = 8
"""By how much longer an answer is waited for where much gets lost."""


class FastProbeRound(Probe):
    """One quick look. ``ended`` hears whether the process is gone; None if that is not clear."""

    def __init__(
        self,
        probes: ProbeTable,
        target: Member,
        ended: Callable[[FastProbeRound, bool | None], None],
    ) -> None:
        super().__init__(probes, target.name, target.address)
        self.target = target
        self._ended = ended
        self._timeout = self._context.round_trips.quick(target.name)
        """Seconds in which a member that lives has answered."""
        self._is_udp_port_closed = False
        """Whether its host has said that nobody takes packets there either."""
        self.findings: dict[str, Evidence] = {}
        """Those that found the port closed to streams."""

    def start(self, helpers: list[Entry]) -> None:
        """Ask in all ways at once."""
        self.ping_indirect(helpers, 2 * self._timeout, piggyback=False)
        self.dial(self.target, 2 * self._timeout)
        self.step()

    def step(self) -> None:
        """Ping again, until it is clear or takes too long to be."""
        now = self._context.now
        if self._is_conclusive:
            self._finish(is_gone=True)
        elif now >= self.began + 2 * self._timeout and not self._is_refusal_confirmed:
            self._finish(is_gone=None)
        else:
            self.ping()
            self.wait(now + max(PING_SECONDS, self._timeout / PINGS_MAX))

    def answered(self, way: Way) -> None:
        """It lives, whatever its host says of streams."""
        self._context.guard.heard()
        self._finish(is_gone=False)

    def helper_failed(self, helper: str) -> None:
        if self.nacks[helper] is Evidence.REFUSED:
            self.findings[helper] = Evidence.REFUSED
            self._finish_if_conclusive()

    def stream_failed(self, found: Evidence) -> None:
        if found is Evidence.REFUSED:
            self.findings = {self._context.name: found, **self.findings}
            self._finish_if_conclusive()
        elif found is Evidence.STALLED and self.dials <= REDIALS:
            self.dial(self.target, 2 * self._timeout)

    def port_closed(self) -> None:
        self._is_udp_port_closed = True
        self._finish_if_conclusive()

    @property
    def _is_refusal_confirmed(self) -> bool:
        """We and a helper found its port closed: all that is missing is its silence."""
        return self._context.name in self.findings and len(self.findings) > 1

    @property
    def _is_conclusive(self) -> bool:
        context = self._context
        timeout = self._timeout * (LOSSY_FACTOR if context.losses.is_lossy else 1)
        return self._is_refusal_confirmed and (
            self._is_udp_port_closed or context.now >= self.began + timeout
        )

    def _finish_if_conclusive(self) -> None:
        if self._is_conclusive:
            self._finish(is_gone=True)

    def _finish(self, *, is_gone: bool | None) -> None:
        self.end()
        self._ended(self, is_gone)


class FastProbe:
    """Looks at members whose lifelines have broken, and hands on what is not clear."""

    def __init__(self, probes: ProbeTable, lifelines: Lifelines, scheduler: ProbeScheduler) -> None:
        self._context = probes.context
        self._probes = probes
        self._lifelines = lifelines
        self._scheduler = scheduler
        self._tokens = TokenBucket(FAST_PROBES_PER_SECOND, FAST_PROBES_PER_SECOND)
        self._rounds: dict[str, FastProbeRound] = {}

    def start(self, name: str) -> None:
        """Timer: the host of a member has closed a lifeline, and it is our turn to look."""
        context = self._context
        entry = context.table.get(name)
        if entry is None or not entry.member.is_active or context.leaving or name in self._rounds:
            return
        if not self._tokens.try_acquire(context.now):
            context.counters.increment("quick_looks_full")
            return
        probe = FastProbeRound(self._probes, entry.member, self._ended)
        if probe.number() is not None:
            context.counters.increment("quick_looks")
            self._rounds[name] = probe
            probe.start(self._pick_intermediaries(entry.member))

    def _pick_intermediaries(self, target: Member) -> list[Entry]:
        context = self._context
        near = self._lifelines.neighbours(target)[:NEIGHBOURS]
        names = [entry.member.name for entry in near]
        others = context.peers(context.config.helpers, besides=target, after=names)
        return [*near, *(each for each in others if each not in near)][: context.config.helpers]

    def _ended(self, probe: FastProbeRound, is_gone: bool | None) -> None:
        del self._rounds[probe.name]
        if is_gone:
            self._scheduler.tracker.declare_ended(probe.target, probe.findings, probe.began)
        elif is_gone is None:
            self._context.counters.increment("quick_looks_unclear")
            self._scheduler.on_fast_probe_unclear(probe.name)
