"""Measure what a store costs: for a write on the caller's side, and to load it at the start.

Writes: two members run alone on loopback, one with a store and one without.
They take turns, and each round gives the ratio of their mean times for
shared.set, by the wall clock. A round is long enough to include several saves.
  - back to back: 1,000 keys are overwritten in a loop.
  - paced: one write every millisecond. Only the calls are timed.

Loading: the time that open_member takes with a store, in a new process. A full
store has 65,536 keys of 64 MiB in all; the file is in the page cache. The
rows for CPU time depend less on the load of the machine.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import trio
from common import harness

from trio_gossip import Cluster, open_member

HERE = "127.0.0.1:0"
KEYS = [f"key/{number}" for number in range(1000)]
VALUE = bytes(100)
FULL = 65_536


async def time_writes(cluster: Cluster, sleep, seconds: float, pause: float) -> float:
    """Write for ``seconds``, and return the mean microseconds of a call."""
    spent, count, until = 0.0, 0, time.perf_counter() + seconds
    while (began := time.perf_counter()) < until:
        cluster.shared.set(KEYS[count % len(KEYS)], VALUE)
        spent += time.perf_counter() - began
        count += 1
        if pause or not count % 100:
            await sleep(pause)
    await sleep(0.3)  # the last save must not fall into the other member's turn
    return 1e6 * spent / count


async def compare_writes(folder: Path, loop: str, sleep, rounds: int, seconds: float):
    """Return the measures of one event loop."""
    measures = []
    async with (
        open_member("plain", HERE) as plain,
        open_member("stored", HERE, store=folder / f"{loop}.db") as stored,
    ):
        for how, pause in (("back to back", 0.0), ("paced", 0.001)):
            times = {plain: [], stored: []}
            for number in range(rounds):
                for cluster in (plain, stored) if number % 2 else (stored, plain):
                    times[cluster].append(await time_writes(cluster, sleep, seconds, pause))
            ratios = [b / a for a, b in zip(times[plain], times[stored], strict=True)]
            measures += [
                harness.Measure(f"{loop}, {how}, without", "µs", times[plain]),
                harness.Measure(f"{loop}, {how}, with a store", "µs", times[stored]),
                harness.Measure(f"{loop}, {how}, ratio", "", ratios, 1.2),
            ]
    return measures


async def fill(path: Path, keys: int, deleted: int) -> None:
    """Write keys of 1 KiB each, and tombstones, as one member that may write everything."""
    limits = {"state_owner_records_max": FULL, "state_owner_bytes_max": 1024 * FULL}
    async with open_member("writer", HERE, store=path, drain_timeout=60, **limits) as cluster:
        for number in range(keys + deleted):
            key = f"key/{number:08}"
            if number < keys:
                cluster.shared.set(key, bytes(1024 - len(key)))
            else:
                cluster.shared.delete(key)
            await trio.lowlevel.checkpoint()


async def load(path: str) -> None:
    """Print the seconds and CPU seconds that opening a member takes, and its number of keys."""
    began, cpu = time.perf_counter(), time.process_time()
    async with open_member("reader", HERE, store=path) as cluster:
        print(time.perf_counter() - began, time.process_time() - cpu, len(cluster.shared.items()))


def time_loading(path: Path, keys: int, runs: int) -> tuple[list[float], list[float]]:
    """Return the seconds and the CPU seconds that new processes take to open the store."""
    times, cpu_times = [], []
    for _ in range(runs):
        command = [sys.executable, __file__, "--load", str(path)]
        seconds, cpu, found = subprocess.check_output(command, text=True).split()
        assert int(found) == keys
        times.append(float(seconds))
        cpu_times.append(float(cpu))
    return times, cpu_times


def main() -> None:
    """Parse the options and print the tables."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", choices=["writes", "loading"], help="run one part")
    parser.add_argument("--rounds", type=int, default=9, help="rounds of each row")
    parser.add_argument("--folder", help="where to put the files; a temporary folder by default")
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    parser.add_argument("--load", help=argparse.SUPPRESS)
    options = parser.parse_args()
    logging.getLogger("trio_gossip.drain").setLevel(logging.ERROR)  # the plain member loses keys
    if options.load:
        asyncio.run(load(options.load))
        return
    rounds, seconds, keys = (1, 0.1, 1000) if options.quick else (options.rounds, 1.0, FULL)
    harness.describe_run("Store", {"rounds": rounds, "seconds": seconds, "keys": keys})
    with tempfile.TemporaryDirectory(dir=options.folder) as name:
        folder = Path(name)
        if options.only != "loading":
            measures = trio.run(compare_writes, folder, "trio", trio.sleep, rounds, seconds)
            measures += asyncio.run(
                compare_writes(folder, "asyncio", asyncio.sleep, rounds, seconds)
            )
            harness.print_measures("shared.set of 100 bytes", measures)
        if options.only != "writes":
            measures = []
            for what, deleted in (("full store", 0), ("and as many tombstones", keys)):
                trio.run(fill, path := folder / f"{deleted}.db", keys, deleted)
                times, cpu_times = time_loading(path, keys, rounds)
                measures.append(harness.Measure(what, "s", times, 2.0))
                measures.append(harness.Measure(f"{what}, CPU time", "s", cpu_times))
            harness.print_measures("open_member", measures)
    harness.finish()


if __name__ == "__main__":
    main()
