"""What the papers and memberlist promise, in numbers. Written anew for the checkers: a wrong
formula in the engine must not be right here.

N is the number of alive and suspect members that a process counts, itself included.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip.testing.checkers.inside import active_of, node_of, weighs

if TYPE_CHECKING:
    from trio_gossip._model.config.settings import Config
    from trio_gossip.testing.simulation.process import Process
    from trio_gossip.testing.simulation.simulation import Simulation

SLACK_PROBES: Final = 4
"""Probe intervals that a bound may be late: the phase of the first tick, a tick that had to wait
for a long round, and the round itself."""

PUSHES_WAITED: Final = 40.0
"""Intervals of exchanges which only push, until a whole table has come to everybody."""

SPREAD_SECONDS: Final = 5.0
"""For gossip to reach whom it reaches, and for streams to open and end."""

ENDED_SECONDS: Final = 0.5
"""In which all know that a process has ended to which a lifeline was held."""

TRANSMISSIONS: Final = 4
"""``retransmit_mult`` of memberlist's LAN and WAN presets. With less gossip promises nothing."""


def transmit_limit(config: Config, n: int) -> int:
    """How often one member sends one piece of news: ``mult * ceil(log10(N + 1))``
    (SWIM section 5: a small multiple of log N), with eager copies never less than the floor.
    """
    digits = 0
    while 10**digits < n + 1:
        digits += 1
    limit = config.retransmit_mult * digits
    return max(limit, config.transmit_floor) if config.eager_copies else limit


def lossy_limit(config: Config, n: int) -> int:
    """The same for a member to which many probes say that packets get lost."""
    limit = transmit_limit(config, n)
    return max(limit, config.lossy_transmit_floor) if config.eager_copies else limit


def suspicion_range(config: Config, n: int) -> tuple[float, float]:
    """Shortest and longest suspicion in seconds (Lifeguard section IV-B, memberlist's scale)."""
    shortest = config.suspicion_mult * max(1.0, math.log10(n)) * config.probe_interval
    longest = shortest * config.suspicion_max_timeout_mult
    return shortest, longest if confirmations(config, n) else shortest


def confirmations(config: Config, n: int) -> int:
    """Accusers beside the first that shorten a suspicion (K); 0 where too few could confirm."""
    return max(0, config.suspicion_mult - 2) if n >= config.suspicion_mult else 0


def walk_probes(n: int) -> int:
    """Probes after which a member has met every other one: it walks through all in a random order
    and shuffles after each walk, so two meetings are at most two walks apart (SWIM section 4.3).
    """
    return 2 * max(n - 1, 1)


def attempt_seconds(config: Config) -> float:
    """Longest attempt to reach a member, of a healthy process: the question, and three times two
    timeouts for helpers (``docs/detector_rules``).
    """
    return 7 * config.rto_ceil + 0.03


def graded_longest(config: Config) -> float:
    """The longest suspicion to reckon with: hardly anybody confirms it, or the process was paused
    before it was gone.
    """
    return config.max_factor * config.floor_silent + config.floor_stalled


def detection_probes(config: Config, n: int) -> float:
    """Healthy probe intervals in which a process finds out alone that a member is gone: it meets it
    within two walks, its probe fails, nobody confirms.

    By evidence: it meets it in its scan, suspects it in private, has that confirmed at the third
    try, and waits for long.
    """
    if config.detector == "evidence":
        private = config.quiet + 3 * (attempt_seconds(config) + 2 * config.reprobe)
        seconds = attempt_seconds(config) + private + graded_longest(config)
        return walk_probes(n) + SLACK_PROBES + seconds / config.scan_interval
    _, longest = suspicion_range(config, n)
    return walk_probes(n) + SLACK_PROBES + longest / config.probe_interval


def push_pull_seconds(config: Config, n: int) -> float:
    """Seconds between the exchanges of one member: longer by a step with each doubling above 32."""
    return config.push_pull_interval * max(1, math.ceil(math.log2(max(n, 2)) - 5) + 1)


def repair_seconds(config: Config, n: int) -> float:
    """Seconds until periodic exchanges bring missed news of a living member.

    Where it asks itself, at its second exchange, as the first peer may have missed them too. Where
    members only push, it waits for others: every fourth of theirs brings a whole table to a random
    member, and forty intervals without one are ten times the mean, one chance in 22,000.
    """
    rounds = PUSHES_WAITED if config.exchange == "push" else 2.0
    return rounds * push_pull_seconds(config, n)


def settle_seconds(config: Config, n: int) -> float:
    """When all agree after the faults have ended, if no part of the cluster is lost to the others.

    Two things go on at once. At the latest, each member finds out alone who is gone. And one that
    missed the news of a living member exchanges tables with a random peer, which may have missed
    them too: two exchanges. Both end in a refutation or a death that has to spread.
    """
    interval = config.scan_interval if config.detector == "evidence" else config.probe_interval
    alone = detection_probes(config, n) * interval
    return max(alone, repair_seconds(config, n)) + SPREAD_SECONDS


def heal_seconds(config: Config) -> float:
    """When parts of a cluster that lost each other have met again.

    All members together try each lost address about every ``rejoin_interval``, and mostly many can
    succeed. Nine such times pass without a try of the only one once in eight thousand runs.
    """
    return 9 * config.rejoin_interval


def known_seconds(config: Config, *, host: bool, held: bool) -> float:
    """When all know that one member is gone, of a cluster to which nothing else happens.

    Where a lifeline to it was held, its host says so at once, and the holder tells all: a few
    round trips. Otherwise the one before it asks it within an interval; if packets are lost, the
    next time. Then helpers are asked, the floor passes, and the news spreads.
    """
    found = 2 * (config.ring_interval or 0.0) + 2 * config.rto_ceil
    sees = config.kernel_evidence and config.stream_pings and not host
    if sees and held:
        return ENDED_SECONDS
    if sees:
        return found + config.floor_refused
    return found + config.floor_silent + config.min_public + SPREAD_SECONDS


def back_seconds(config: Config) -> float:
    """When a member that most hold failed is counted by all again: it asks one of them in its next
    two intervals, and its refutation spreads.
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


class Pace:
    """Counts for each process the probe intervals that it really had.

    Engine time, so that a paused process owes nothing; divided by the health score plus one, as a
    process that hears badly takes so much longer for a probe (Lifeguard). A member that has left
    probes nobody until it comes back. Brought up to date by :meth:`step`, once a second.

    With the detector that weighs evidence these are intervals of its scan, less those that were
    left out because a former attempt went on.
    """

    def __init__(self) -> None:
        self._paces: dict[Process, _Pace] = {}

    def step(self, simulation: Simulation) -> None:
        """Look at every running process."""
        for process in simulation.processes.values():
            node = node_of(process)
            pace = self._of(process)
            score = max(pace.score, node.awareness.score)
            if not pace.away:
                config = process.config
                interval = config.scan_interval if weighs(process) else config.probe_interval
                skipped = node.counters.get("probe_skipped", 0)
                passed = (node.now - pace.time) / interval / (1 + score)
                pace.intervals += max(0.0, passed - skipped + pace.skipped)
                pace.skipped = skipped
            pace.away = node.leaving
            pace.time = node.now
            pace.score = node.awareness.score
            pace.peak = max(pace.peak, node.table.active)

    def _of(self, process: Process) -> _Pace:
        pace = self._paces.get(process)
        if pace is None:
            began = max(process.engine.time, process.started_at)  # it has no time before it starts
            pace = self._paces[process] = _Pace(began, 0)
        return pace

    def intervals(self, process: Process) -> float:
        """Healthy probe intervals of a process until the last step."""
        return self._of(process).intervals

    def peak(self, process: Process) -> int:
        """The most members that a process has counted at any step, or counts now."""
        return max(self._of(process).peak, active_of(process))
