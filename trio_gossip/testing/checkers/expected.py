"""Time bounds that follow from SWIM, Lifeguard, memberlist and our own detector.

The formulas are deliberately implemented independently of the engine, so that the checkers do not
inherit a wrong formula from it.

N is the number of alive and suspect members in a process's table, including the process itself.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip.testing.checkers.inside import context_of, uses_evidence_detector

if TYPE_CHECKING:
    from trio_gossip._model.config.settings import Config
    from trio_gossip.testing.simulation.process import Process
    from trio_gossip.testing.simulation.simulation import Simulation

SLACK_PROBES: Final = 4
"""Probe intervals of slack in a bound. They cover the phase of the first tick, a tick that is
delayed by a long probe round, and the round itself.
"""

PUSHES_WAITED: Final = 40.0
"""Number of intervals to allow for push-only exchanges to bring every member a full table."""

SPREAD_SECONDS: Final = 5.0
"""Time allowed for gossip to spread as far as it will, and for streams to open and close."""

ENDED_SECONDS: Final = 0.5
"""Time within which all members must learn that a process watched by a lifeline has exited."""

TRANSMISSIONS: Final = 4
"""The ``retransmit_mult`` of memberlist's LAN and WAN presets. With a lower value, the checkers
expect no delivery from gossip.
"""


def suspicion_range(config: Config, n: int) -> tuple[float, float]:
    """Return the minimum and maximum suspicion timeout in seconds.

    The formula is that of Lifeguard section IV-B, with memberlist's scaling.
    """
    shortest = config.suspicion_mult * max(1.0, math.log10(n)) * config.probe_interval
    longest = shortest * config.suspicion_max_timeout_mult
    return shortest, longest if confirmations(config, n) else shortest


def confirmations(config: Config, n: int) -> int:
    """Return Lifeguard's K: the number of confirmations that shorten a suspicion.

    The first accuser is not counted. K is 0 if the cluster has too few members to confirm.
    """
    return max(0, config.suspicion_mult - 2) if n >= config.suspicion_mult else 0


def walk_probes(n: int) -> int:
    """Return the number of probes within which a member probes every other member.

    A member probes its peers in random order and reshuffles after each pass, so two probes of the
    same peer are at most two passes apart (SWIM section 4.3).
    """
    return 2 * max(n - 1, 1)


def attempt_seconds(config: Config) -> float:
    """Return the maximum duration of one probe round of a healthy process, in seconds.

    A round is one timeout for the direct ping, plus three indirect attempts of two timeouts each
    (``docs/internals/probes_and_suspicions.md``).
    """
    return 7 * config.rto_ceil + 0.03


def graded_longest(config: Config) -> float:
    """Return the longest suspicion to expect from the evidence detector, in seconds.

    This is the case in which hardly any member confirms the suspicion, or the process was paused
    before it died.
    """
    return config.max_factor * config.floor_silent + config.floor_stalled


def detection_probes(config: Config, n: int) -> float:
    """Return the number of healthy probe intervals in which a process detects a failure unaided.

    With memberlist's rules, the process probes the dead member within two passes, the probe fails,
    and the suspicion times out without confirmations.

    With the evidence detector, the scan reaches the dead member, the process suspects it privately,
    the third attempt confirms that, and the longest suspicion timeout passes.
    """
    if config.detector == "evidence":
        private = config.quiet + 3 * (attempt_seconds(config) + 2 * config.reprobe)
        seconds = attempt_seconds(config) + private + graded_longest(config)
        return walk_probes(n) + SLACK_PROBES + seconds / config.scan_interval
    _, longest = suspicion_range(config, n)
    return walk_probes(n) + SLACK_PROBES + longest / config.probe_interval


def push_pull_seconds(config: Config, n: int) -> float:
    """Return the seconds between a member's push/pull exchanges.

    The time grows by one ``push_pull_interval`` each time the cluster size doubles above 32.
    """
    return config.push_pull_interval * max(1, math.ceil(math.log2(max(n, 2)) - 5) + 1)


def repair_seconds(config: Config, n: int) -> float:
    """Return the seconds within which periodic exchanges deliver a missed update of a live member.

    A member that pulls needs two exchanges, because the first peer may have missed the update too.
    In push-only mode the member has to wait for its peers, every fourth of whose exchanges pushes a
    full table to a random member. Forty intervals are ten times the mean wait, and are exceeded
    with a probability of 1 in 22,000.
    """
    rounds = PUSHES_WAITED if config.exchange == "push" else 2.0
    return rounds * push_pull_seconds(config, n)


def settle_seconds(config: Config, n: int) -> float:
    """Return the seconds within which an unpartitioned cluster converges after the faults end.

    Two mechanisms run in parallel. In the worst case, each member detects every failure unaided.
    And a member that missed an update of a live member needs two exchanges, because the first
    random peer may have missed the update too. Both end in a refutation or a dead message, which
    then has to spread.
    """
    interval = config.scan_interval if config.detector == "evidence" else config.probe_interval
    alone = detection_probes(config, n) * interval
    return max(alone, repair_seconds(config, n)) + SPREAD_SECONDS


def heal_seconds(config: Config) -> float:
    """Return the seconds within which the sides of a split cluster find each other again.

    The members collectively retry each lost address about once per ``rejoin_interval``, and usually
    many addresses would succeed. If only a single address would, nine intervals pass without an
    attempt on it in about 1 of 8,000 runs.
    """
    return 9 * config.rejoin_interval


def crash_detection_seconds(config: Config, *, host: bool, held: bool) -> float:
    """Return the seconds within which all members detect one failure in an otherwise healthy
    cluster.

    If a lifeline to the process was held, its host reports the exit immediately and the holder
    notifies all members, which takes a few round trips. Otherwise the member's predecessor in the
    ring probes it within one interval, or two if packets are lost. Indirect probes follow, the
    suspicion floor passes, and the update spreads.
    """
    found = 2 * (config.ring_interval or 0.0) + 2 * config.rto_ceil
    sees = config.kernel_evidence and config.stream_pings and not host
    if sees and held:
        return ENDED_SECONDS
    if sees:
        return found + config.floor_refused
    return found + config.floor_silent + config.min_public + SPREAD_SECONDS


def recovery_seconds(config: Config) -> float:
    """Return the seconds within which a member that most peers declared failed is active
    everywhere.

    The member probes one of those peers within its next two intervals, and its refutation spreads.
    """
    interval = max(config.scan_interval, config.ring_interval or 0.0)
    return 2 * interval + 2 * config.rto_ceil + SPREAD_SECONDS


@attrs.define
class _Pace:
    time: float
    score: int
    intervals: float = 0.0
    skipped: int = 0
    peak: int = 1
    away: bool = False


class ProbePace:
    """Counter of the probe intervals that each process has effectively had.

    The count uses engine time, so a process is not charged for the time in which it was paused. The
    time is divided by the health score plus one, because an unhealthy process stretches its probes
    by that factor (Lifeguard). A member that has left probes nobody until it rejoins, so that time
    is not counted. Call :meth:`step` once per second to update the counts.

    With the evidence detector, the unit is the scan interval, and intervals that were skipped
    because an earlier probe round was still running are not counted.
    """

    def __init__(self) -> None:
        self._paces: dict[Process, _Pace] = {}

    def step(self, simulation: Simulation) -> None:
        """Update the counts of all running processes."""
        for process in simulation.processes.values():
            context = context_of(process)
            pace = self._of(process)
            score = max(pace.score, context.awareness.score)
            if not pace.away:
                config = process.config
                interval = (
                    config.scan_interval
                    if uses_evidence_detector(process)
                    else config.probe_interval
                )
                skipped = context.counters.get("probe_skipped", 0)
                passed = (context.now - pace.time) / interval / (1 + score)
                pace.intervals += max(0.0, passed - skipped + pace.skipped)
                pace.skipped = skipped
            pace.away = context.leaving
            pace.time = context.now
            pace.score = context.awareness.score
            pace.peak = max(pace.peak, context.table.active)

    def _of(self, process: Process) -> _Pace:
        pace = self._paces.get(process)
        if pace is None:
            # The engine's time is unset before it starts.
            began = max(process.engine.time, process.started_at)
            pace = _Pace(began, 0)
            self._paces[process] = pace
        return pace

    def intervals(self, process: Process) -> float:
        """Return the healthy probe intervals that a process has had up to the last :meth:`step`."""
        return self._of(process).intervals

    def peak(self, process: Process) -> int:
        """Return the highest number of active members that a process has had, now or at any
        step.
        """
        return max(self._of(process).peak, process.engine.active)
