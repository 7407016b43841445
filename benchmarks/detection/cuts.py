"""Detection times and false positives when hosts vanish, and in blackouts.

Every host runs one member of each contender, so all face the same network at the same time.
"""

from __future__ import annotations

import math
import time
from collections.abc import Sequence

from common.harness import percentile, print_note

from detection.arena import FAILED, SUSPECTED, Arena, pump_all, wait_all
from detection.idle import SETTLE_SECONDS
from detection.namespaces import Network
from detection.tables import print_table

BLACKOUT_SECONDS = 3.0
GONE_LIMIT = 60.0
BACK_LIMIT = 45.0
AFTER_SECONDS = 8.0
"""Seconds to wait after a fault, until the suspicions that it caused have been resolved."""

HEAD = ("", "", "times", "suspicions", "false deaths", "all know (s)", "recovered (s)", "")


class Cuts:
    """Runner for consecutive network faults on the same clusters. ``rows`` holds the results.

    Args:
        network: The hosts.
        arenas: One cluster per contender, each spanning all hosts.
    """

    def __init__(self, network: Network, arenas: Sequence[Arena]) -> None:
        self._network = network
        self._arenas = arenas
        self.rows: list[tuple[str, ...]] = []
        self.samples: dict[str, dict[str, dict[str, list[float]]]] = {}

    def rest(self, seconds: float) -> None:
        """Count all Ethernet frames that idle hosts send."""
        pump_all(self._arenas, SETTLE_SECONDS)
        before = self._network.sent()
        began = time.monotonic()
        pump_all(self._arenas, seconds)
        after = self._network.sent()
        took = time.monotonic() - began
        frames, size = (
            (last - first) / took / len(self._network.hosts)
            for first, last in zip(before, after, strict=True)
        )
        sides = " and ".join(arena.side.name for arena in self._arenas)
        print_note(f"{sides} at rest: each host sends {frames:.2f} frames/s, {size:.0f} bytes/s")

    def blackout(self, times: int, *, everybody: bool) -> None:
        """Cut off one host, or the whole network, for three seconds."""
        began = time.monotonic()
        for number in range(times):
            if everybody:
                self._network.black_out()
                pump_all(self._arenas, BLACKOUT_SECONDS)
            else:
                self._network.plug(number, connected=False)
                pump_all(self._arenas, BLACKOUT_SECONDS)
                self._network.plug(number, connected=True)
            self._heal()
        whom = "of all" if everybody else "of one host"
        self._record(f"blackout {whom}, {BLACKOUT_SECONDS:g} s", began, times)

    def gone(self, times: int) -> None:
        """Take a host's link down until all members detect the failure, then restore it."""
        began = time.monotonic()
        known: dict[str, list[float]] = {arena.side.name: [] for arena in self._arenas}
        back: dict[str, list[float]] = {arena.side.name: [] for arena in self._arenas}
        n = len(self._network.hosts)
        for number in range(times):
            # A host that returns spreads its suspicions, which would shorten the next detection.
            pump_all(self._arenas, AFTER_SECONDS)
            self._recover()
            at = time.monotonic()
            self._network.plug(number, connected=False)
            victim = self._arenas[0].names[number]
            exemptions = [
                (arena.exempt(victim, since=at), arena.exempt(observer=victim, since=at))
                for arena in self._arenas
            ]

            def first_reports(
                arena: Arena, victim: str = victim, at: float = at
            ) -> dict[str, float]:
                return {
                    observer: moment
                    for observer, moment in arena.first_reports(victim, FAILED, at).items()
                    if observer != victim
                }

            wait_all(
                self._arenas,
                lambda arena: len(first_reports(arena)) == n - 1,
                "all members know",
                GONE_LIMIT,
            )
            for arena in self._arenas:
                known[arena.side.name].append(max(first_reports(arena).values()) - at)
            self._network.plug(number, connected=True)
            mended = time.monotonic()
            for arena, seconds in self._recover().items():
                back[arena.side.name].append(seconds)
            for pair in exemptions:
                for exemption in pair:
                    exemption.until = mended + BACK_LIMIT
            self._end_exemptions(time.monotonic())
            print_note(f"host gone {number + 1} of {times}: {_text(known)}")
        self._record("host gone, cable out", began, times, known, back)

    # -- internals ----------------------------------------------------------------------

    def _heal(self) -> None:
        self._network.drop([])
        pump_all(self._arenas, AFTER_SECONDS)
        self._recover()

    def _recover(self) -> dict[Arena, float]:
        """Wait for convergence, and return the seconds by cluster. Restart members that stay
        out.
        """
        began = time.monotonic()
        seconds: dict[Arena, float] = {}
        while len(seconds) < len(self._arenas) and time.monotonic() < began + BACK_LIMIT:
            for arena in self._arenas:
                arena.pump(0.05)
                if arena not in seconds and arena.is_converged():
                    seconds[arena] = time.monotonic() - began
        for arena in self._arenas:
            if arena not in seconds:
                seconds[arena] = math.inf
                self._restart_lost(arena)
        self._end_exemptions(time.monotonic())
        return seconds

    def _restart_lost(self, arena: Arena) -> None:
        """Restart the members that most others have lost, or else those with an incomplete view."""
        up = set(arena.names)
        lost = [
            name
            for name in arena.names
            if sum(name in view for view in arena.views.values()) <= len(up) // 2
        ] or [name for name in arena.names if set(arena.views[name]) != up]
        print_note(f"{arena.side.name}: restarting members that did not recover: {', '.join(lost)}")
        for name in lost:
            arena.exempt(name, since=arena.kill(name))
        pump_all([arena], 1.0)
        for name in lost:
            arena.launch(name)
        arena.wait(arena.is_converged, "the cluster converges again", GONE_LIMIT)

    def _end_exemptions(self, at: float) -> None:
        for arena in self._arenas:
            for exemption in arena.exemptions:
                exemption.until = min(exemption.until, at)

    def _record(
        self,
        what: str,
        began: float,
        times: int,
        known: dict[str, list[float]] | None = None,
        back: dict[str, list[float]] | None = None,
    ) -> None:
        self.samples[what] = {"known": known or {}, "back": back or {}}
        for arena in self._arenas:
            name = arena.side.name
            suspected = arena.false_positives(SUSPECTED, began)
            failed = arena.false_positives(FAILED, began)
            verdict = ("MISSED" if failed else "ok") if name == "lan" else ""
            self.rows.append(
                (
                    *(what, name, f"{times}", f"{len(suspected)}", f"{len(failed)}"),
                    *(_spread((known or {}).get(name)), _spread((back or {}).get(name)), verdict),
                )
            )
        print_note("; ".join(" ".join(row) for row in self.rows[-len(self._arenas) :]))


def report_cuts(rows: Sequence[tuple[str, ...]], hosts: int) -> None:
    """Print the results. Suspicions and deaths are events, counted at each observer."""
    title = f"{hosts} hosts in namespaces (times: mean/p50/max; only false suspicions count)"
    print_table(title, HEAD, rows, left=(0, 1, len(HEAD) - 1))


def _spread(samples: Sequence[float] | None) -> str:
    if not samples:
        return ""
    seen = [sample for sample in samples if math.isfinite(sample)]
    never = f", never {len(samples) - len(seen)}" if len(seen) < len(samples) else ""
    if not seen:
        return f"never {len(samples)}"
    middle = f"{sum(seen) / len(seen):.2f}/{percentile(seen, 0.5):.2f}"
    return f"{middle}/{max(seen):.2f}{never}"


def _text(samples: dict[str, list[float]]) -> str:
    return ", ".join(f"{name} {values[-1]:.2f}" for name, values in samples.items())
