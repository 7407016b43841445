"""CPU starvation by other programs. No member should be declared failed for being slow."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from detection.arena import FAILED, SUSPECTED, Arena, pump_all
from detection.tables import print_table

HOG = "while True: pass"


@contextmanager
def hogs(count: int, nice: int) -> Iterator[None]:
    """Run ``count`` busy-looping processes for the duration of the block."""
    command = ["nice", "-n", str(nice), sys.executable, "-c", HOG]
    running = []
    try:
        running += [subprocess.Popen(command) for _ in range(count)]
        yield
    finally:
        for hog in running:
            hog.kill()
        for hog in running:
            hog.wait()


def starve(
    arenas: Sequence[Arena], seconds: float, per_core: int, nice: int
) -> list[tuple[str, ...]]:
    """Run busy loops for ``seconds``, and return one table row per cluster."""
    began = time.monotonic()
    with hogs(per_core * (os.cpu_count() or 1), nice):
        pump_all(arenas, seconds)
    pump_all(arenas, 3.0)
    rows = []
    for arena in arenas:
        suspected = arena.false_positives(SUSPECTED, began)
        failed = arena.false_positives(FAILED, began)
        late = [
            line["lateness"] for line in arena.fetch_statistics().values() if "lateness" in line
        ]
        rows.append(
            (
                arena.side.name,
                f"{per_core} a core, nice {nice}",
                f"{len(suspected)}",
                f"{len(failed)}",
                f"{max(late):.2f} s" if late else "",
                "" if arena.side.name != "lan" else "MISSED" if failed else "ok",
            )
        )
    return rows


def report_starving(rows: Sequence[tuple[str, ...]], seconds: float) -> None:
    """Print the false suspicions and failures of each cluster."""
    head = ("", "hogs", "suspicions", "declared failed", "worst wake-up so far", "")
    title = f"Members starved of CPU for {seconds:g} s (events, counted at each observer)"
    print_table(title, head, rows, left=(0, 1, 5))
