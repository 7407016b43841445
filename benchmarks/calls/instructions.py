"""Instructions for each call, counted by callgrind in the caller and in the server.

A process runs about 50 times slower under callgrind, but its timers do not. Whatever they start
would then count 50 times too often, and more on a busy machine. So the members probe rarely and
patiently, a thread is not interrupted for the GIL, and what an idle process would have executed in
the same time is subtracted.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from common.harness import spread

from calls.pair import Pair, Row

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
    """A pair under callgrind. The folder ``profiles``, if any, gets those of the last round."""

    def __init__(self, kind, stack, checkout, profiles):
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self._folder = folder
        self._profiles = profiles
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
        self._dumped_at = dict.fromkeys(self._processes, time.time())
        self._idle_rates = dict.fromkeys(self._processes, 0.0)

    def _tell(self, *command):
        def tell(process):
            vgdb = ["vgdb", f"--vgdb-prefix={self._folder}/vgdb", f"--pid={process.pid}", *command]
            subprocess.run(vgdb, check=True, capture_output=True, timeout=TIMEOUT_SECONDS)

        with ThreadPoolExecutor() as pool:
            list(pool.map(tell, self._processes.values()))

    def _dump(self, name=None):
        """Return the instructions and the seconds of each side since the last dump."""
        self._tell("dump")
        parts = {}
        for side, process in self._processes.items():
            (dump,) = self._folder.glob(f"{process.pid}.*")
            total = re.search(r"^totals: (\d+)", dump.read_text(), re.MULTILINE)
            dumped_at = dump.stat().st_mtime
            parts[side] = int(total[1]), dumped_at - self._dumped_at[side]
            self._dumped_at[side] = dumped_at
            if name is not None and self._profiles is not None:
                self._profiles.mkdir(parents=True, exist_ok=True)
                shutil.copy(dump, self._profiles / f"{name}-{side}")
            dump.unlink()
        return parts

    def measure_idling(self, seconds):
        """Find the instructions per second of each side without calls, which are then left out."""
        self._dump()
        time.sleep(seconds)
        for side, (instructions, took) in self._dump().items():
            self._idle_rates[side] = instructions / took

    def count(self, row, callers, calls):
        """Make about ``calls`` calls, and return the instructions of each side for one."""
        made, _, _ = self._pair.call(row, callers, turns=max(calls // callers, 1))
        parts = self._dump(f"{row.kind}-{row.method}-{row.size}-{callers}")
        return {
            side: (instructions - took * self._idle_rates[side]) / made
            for side, (instructions, took) in parts.items()
        }


def print_counts(rows, rounds, calls, idle_seconds, checkout, profiles):
    """Print the instructions of each row, with one caller and with many."""
    if shutil.which("valgrind") is None:
        raise SystemExit("counting instructions needs valgrind: apt-get install valgrind")
    print(f"{'1,000 instructions a call':32}{'callers':>8}{'caller':>30}{'server':>30}{'both':>30}")
    for kind in dict.fromkeys(row.kind for row in rows):
        with ExitStack() as stack:
            pair = CountedPair(kind, stack, checkout, profiles)
            pair.count(Row(kind, "ask"), 1, calls=1)  # connects
            pair.measure_idling(idle_seconds)
            for row in rows:
                if row.kind == kind:
                    for callers in (1, row.concurrency):
                        _print_row(pair, row, callers, rounds, calls)


def _print_row(pair, row, callers, rounds, calls):
    pair.count(row, callers, calls)  # lets Python specialise its bytecode
    counts = [pair.count(row, callers, calls) for _ in range(rounds)]
    caller = [each["caller"] / 1000 for each in counts]
    server = [each["server"] / 1000 for each in counts]
    both = [sum(each.values()) / 1000 for each in counts]
    cells = "".join(f" {spread(figures, 1):>29}" for figures in (caller, server, both))
    print(f"{row!s:32}{callers:8}{cells}", flush=True)
