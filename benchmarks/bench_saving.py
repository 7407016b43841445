"""Measure replicate(save=True) with real asyncio workers that share one store.

Each worker changes the replica ten times a second. For three pauses between
saves, and at least --seconds, the script sets one shared key after another.

  Written:      MB a second that all workers write to the disk, with SQLite's
                journal and the shared keys. On a tmpfs, the kernel counts 0.
  Key's delay:  Seconds from setting a shared key until the file has it: the
                median and the longest of a round.
  Joint stop:   Seconds until all workers have exited, each with a last change
                that only it has. The script fails if the file lacks a change.

The store is in the temporary folder, so TMPDIR chooses the disk.
"""

from __future__ import annotations

import argparse
import random
import sqlite3
import statistics
import tempfile
import time
from contextlib import closing
from pathlib import Path

from common.harness import describe_run, finish, format_cell
from common.processes import TIMEOUT_SECONDS, Children, module_command
from saving.worker import counts_in

QUICK = {"rounds": 1, "workers": 2, "megabytes": [0.01], "seconds": 0, "settle": 0}


def query(store, statement, *parameters):
    with closing(sqlite3.connect(store, timeout=TIMEOUT_SECONDS)) as database:
        return database.execute(statement, parameters).fetchall()


def bytes_written(workers):
    texts = [Path(f"/proc/{worker.process.pid}/io").read_text() for worker in workers]
    return sum(int(text.partition("\nwrite_bytes:")[2].split()[0]) for text in texts)


def start_workers(children, store, size, count):
    def start(number, *seeds):
        arguments = f"w{number}", str(store), str(size), *seeds
        return children.start(f"w{number}", module_command("saving.worker", *arguments))

    first = start(0)
    ((_, started),) = children.collect(lambda _, line: "address" in line, 1)
    others = [start(number, started["address"]) for number in range(1, count)]
    if others:
        children.collect(lambda _, line: "address" in line, len(others))
    return [first, *others]


def time_key(worker, store, key):
    """Set a shared key, and return the seconds until it is saved."""
    began = time.monotonic()
    worker.send_command("set", key=key)
    while not query(store, "SELECT 1 FROM records WHERE key = ?", key.encode()):
        if time.monotonic() > began + TIMEOUT_SECONDS:
            raise RuntimeError(f"the key {key} was not saved")
        time.sleep(0.02)
    return time.monotonic() - began


def time_stop(children, workers, store):
    """Stop all workers, check that nothing is lost, and return the seconds that the stop took."""
    began = time.monotonic()
    for worker in workers:
        worker.process.stdin.close()
    for worker in workers:
        worker.process.wait(TIMEOUT_SECONDS)
    seconds = time.monotonic() - began

    last = {child.name: line["count"] for child, line in children.read(0.5) if "count" in line}
    saved = [counts_in(snapshot) for (snapshot,) in query(store, "SELECT snapshot FROM snapshots")]
    for worker in workers:
        if not any(counts.get(worker.name) == last[worker.name] for counts in saved):
            raise RuntimeError(f"the last change of {worker.name} is lost")
    return seconds


def measure(megabytes, options):
    """Play one round, and return its figures by their titles."""
    rng = random.Random(0)
    seconds = max(options.seconds, 3 * (1 + megabytes))
    with tempfile.TemporaryDirectory() as folder, Children() as children:
        store = Path(folder, "gossip.db")
        workers = start_workers(children, store, round(megabytes * 1e6), options.workers)
        time.sleep(options.settle)
        began = time.monotonic()
        written_before = bytes_written(workers)
        delays = []
        while time.monotonic() < began + seconds:
            delays.append(time_key(rng.choice(workers), store, f"key-{len(delays)}"))
            time.sleep(rng.uniform(0, 0.3))  # out of step with the store's timer
        rate = (bytes_written(workers) - written_before) / (time.monotonic() - began)
        return {
            "Written (MB/s)": rate / 1e6,
            "Key's delay, median (s)": statistics.median(delays),
            "Key's delay, longest (s)": max(delays),
            "Joint stop (s)": time_stop(children, workers, store),
            "File after the stop (MB)": store.stat().st_size / 1e6,
        }


def compare(options):
    describe_run("Saving a replica", vars(options))
    columns = [
        [measure(megabytes, options) for _ in range(options.rounds)]
        for megabytes in options.megabytes
    ]
    print(f"\n| | {' | '.join(f'{megabytes:g} MB' for megabytes in options.megabytes)} |")
    print("|---|" + "---|" * len(columns))
    for title in columns[0][0]:
        cells = [format_cell([figures[title] for figures in rounds]) for rounds in columns]
        print(f"| {title} | {' | '.join(cells)} |")
    finish()


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--megabytes", nargs="+", type=float, default=[1, 10], help="sizes of the state (1 10)")
    add("--workers", type=int, default=8, help="workers (8)")
    add("--seconds", type=float, default=10, help="least seconds of a round (10)")
    add("--settle", type=float, default=3, help="seconds before a round is measured (3)")
    add("--rounds", type=int, default=3, help="rounds of each size (3)")
    add("--quick", action="store_true", help="a smoke test")
    if parser.parse_args().quick:
        parser.set_defaults(**QUICK)
    compare(parser.parse_args())


if __name__ == "__main__":
    main()
