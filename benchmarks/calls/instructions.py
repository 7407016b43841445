"""Instructions for each call, counted by callgrind in the caller and in the server.

A process runs about 50 times slower under callgrind, but its timers do not. Whatever they start
would then count 50 times too often, and more on a busy machine. So the members probe rarely and
patiently, and a thread is not interrupted for the GIL.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

from common.harness import spread

from calls.pair import Pair

SETTINGS = {
    "profile": "wan",
    "scan_interval": 600,
    "ring_interval": None,
    "stall_threshold": 4,
}
SWITCH_INTERVAL_SECONDS = 1.0
TIMEOUT_SECONDS = 60
"""Timeout of a command to callgrind, which only catches hangs."""


class CountedPair:
    """A pair under callgrind, which leaves its profiles in ``folder``."""

    def __init__(self, kind, stack, checkout, folder):
        self._folder = folder
        # Importing with the instrumentation on would take half a minute.
        wrapper = ["valgrind", "--tool=callgrind", "--quiet", "--instr-atstart=no"]
        wrapper += [f"--callgrind-out-file={folder}/%p", f"--vgdb-prefix={folder}/vgdb"]
        self._pair = Pair(
            kind,
            stack,
            checkout=checkout,
            wrapper=wrapper,
            settings=SETTINGS,
            switch_interval=SWITCH_INTERVAL_SECONDS,
        )
        self._processes = {"caller": self._pair.caller, "server": self._pair.server}
        self._tell("instrumentation", "on")

    def _tell(self, *command):
        for process in self._processes.values():
            vgdb = ["vgdb", f"--vgdb-prefix={self._folder}/vgdb", f"--pid={process.pid}"]
            subprocess.run(
                [*vgdb, *command], check=True, capture_output=True, timeout=TIMEOUT_SECONDS
            )

    def count(self, row, callers, calls):
        """Make about ``calls`` calls, and return the instructions of each side for one."""
        self._tell("zero")
        made, _, _ = self._pair.call(row, callers, turns=max(calls // callers, 1))
        self._tell("dump")
        counts = {}
        for side, process in self._processes.items():
            (dump,) = self._folder.glob(f"{process.pid}.*")
            total = re.search(r"^totals: (\d+)", dump.read_text(), re.MULTILINE)
            counts[side] = int(total[1]) / made
            dump.replace(self._folder / f"{row} {callers} {side}".replace(" ", "-"))
        return counts


def print_counts(rows, rounds, calls, checkout, profiles):
    """Print the instructions of each row, with one caller and with many."""
    if shutil.which("valgrind") is None:
        raise SystemExit("counting instructions needs valgrind: apt-get install valgrind")
    print(f"{'1,000 instructions a call':32}{'callers':>8}{'caller':>30}{'server':>30}{'both':>30}")
    for kind in dict.fromkeys(row.kind for row in rows):
        with ExitStack() as stack:
            folder = Path(profiles or stack.enter_context(tempfile.TemporaryDirectory()))
            folder.mkdir(parents=True, exist_ok=True)
            pair = CountedPair(kind, stack, checkout, folder.resolve())
            for row in rows:
                if row.kind == kind:
                    for callers in (1, row.concurrency):
                        _print_row(pair, row, callers, rounds, calls)


def _print_row(pair, row, callers, rounds, calls):
    pair.count(row, callers, calls)  # connects, and lets Python specialise its bytecode
    counts = [pair.count(row, callers, calls) for _ in range(rounds)]
    caller = [each["caller"] / 1000 for each in counts]
    server = [each["server"] / 1000 for each in counts]
    both = [sum(each.values()) / 1000 for each in counts]
    cells = "".join(f"{spread(figures, 1):>30}" for figures in (caller, server, both))
    print(f"{row!s:32}{callers:8}{cells}", flush=True)
