"""Crash confirmation: a short probe of a member whose host has just closed a lifeline.

SWIM cannot tell a crashed process from a slow one, so every failure waits for a suspicion timeout.
The host of a crashed process can tell, because it refuses connections. The fast probe, which has no
counterpart in SWIM or Lifeguard, uses this to declare the failure within a few round trips.

A fast probe declares a failure only if all of these hold:

- The host refused this member's connection.
- The host refused an intermediary's connection, so the refusal is not specific to one path.
- No ping was acked, and either an ICMP error arrived or the ack timeout expired.

Any ack ends the probe without a suspicion. Every other result is passed to the scheduler, which
runs an ordinary probe round with the usual timeouts.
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
    from trio_gossip.engine._probe import AckPath, ProbeTable
    from trio_gossip.engine.membership._table import Entry

FAST_PROBES_PER_SECOND: Final = 20.0
"""Maximum number of fast probes started per second. Failures beyond this rate are found by the
periodic probes.
"""

PING_SECONDS: Final = 0.01
"""Minimum seconds between two pings. Pings are repeated because a single ping may be lost, and an
ack to any of them proves that the member is alive.
"""

PINGS_MAX: Final = 8
"""Maximum number of pings that a fast probe sends per ack timeout. Further pings are delayed to
keep to this rate.
"""

NEIGHBOURS: Final = 2
"""Number of intermediaries chosen among this member's lifeline peers, if it has any. They are
likely to have a lifeline to the target too, and so to have seen it close.
"""

REDIALS: Final = 3
"""Number of further connection attempts after a connection was accepted and then broke immediately.
A kernel closes the sockets of a process one by one, and the listener may be last.
"""

LOSSY_FACTOR: Final = 8
"""Factor by which the wait for an ack is extended while packet loss is high."""


class FastProbeRound(Probe):
    """A single fast probe of one member.

    ``ended`` is called with True if the process is gone, False if it responded, and None if the
    result is inconclusive.
    """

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
        """Seconds within which a live member is expected to ack."""
        self._is_udp_port_closed = False
        """True once ICMP has reported that the target's UDP port is closed."""
        self.findings: dict[str, Evidence] = {}
        """The members whose connections to the target were refused, by name."""

    def start(self, intermediaries: list[Entry]) -> None:
        """Probe on all paths in parallel: through intermediaries, by stream, and directly."""
        self.ping_indirect(intermediaries, 2 * self._timeout, piggyback=False)
        self.dial(self.target, 2 * self._timeout)
        self.step()

    def step(self) -> None:
        """Finish if the result is conclusive or the refusals are overdue; otherwise ping again."""
        now = self._context.now
        if self._is_conclusive:
            self._finish(is_gone=True)
        elif now >= self.began + 2 * self._timeout and not self._is_refusal_confirmed:
            self._finish(is_gone=None)
        else:
            self.ping()
            self.wait(now + max(PING_SECONDS, self._timeout / PINGS_MAX))

    def answered(self, path: AckPath) -> None:
        """Finish with the target alive. An ack outweighs any refused connection."""
        self._context.guard.heard()
        self._finish(is_gone=False)

    def intermediary_nacked(self, intermediary: str) -> None:
        if self.nacks[intermediary] is Evidence.REFUSED:
            self.findings[intermediary] = Evidence.REFUSED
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
        """Return whether both this member and an intermediary had a connection refused."""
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
    """The runner of fast probes. It allows one per target, and limits their rate."""

    def __init__(self, probes: ProbeTable, lifelines: Lifelines, scheduler: ProbeScheduler) -> None:
        self._context = probes.context
        self._probes = probes
        self._lifelines = lifelines
        self._scheduler = scheduler
        self._tokens = TokenBucket(FAST_PROBES_PER_SECOND, FAST_PROBES_PER_SECOND)
        self._rounds: dict[str, FastProbeRound] = {}

    def start(self, name: str) -> None:
        """Start a fast probe of a member whose host closed a lifeline (timer callback)."""
        context = self._context
        entry = context.table.get(name)
        if entry is None or not entry.member.is_active or context.leaving or name in self._rounds:
            return
        if not self._tokens.try_acquire(context.now):
            context.counters.increment("quick_looks_full")
            return
        probe = FastProbeRound(self._probes, entry.member, self._ended)
        if probe.ensure_sequence() is not None:
            context.counters.increment("quick_looks")
            self._rounds[name] = probe
            probe.start(self._pick_intermediaries(entry.member))

    def _pick_intermediaries(self, target: Member) -> list[Entry]:
        context = self._context
        near = self._lifelines.neighbours(target)[:NEIGHBOURS]
        names = [entry.member.name for entry in near]
        others = context.peers(context.config.helpers, besides=target, after=names)
        return [*near, *(peer for peer in others if peer not in near)][: context.config.helpers]

    def _ended(self, probe: FastProbeRound, is_gone: bool | None) -> None:
        del self._rounds[probe.name]
        if is_gone:
            self._scheduler.tracker.declare_ended(probe.target, probe.findings, probe.began)
        elif is_gone is None:
            self._context.counters.increment("quick_looks_unclear")
            self._scheduler.on_fast_probe_unclear(probe.name)
