"""Measure the memory that each kind of data takes in a process.

Each run of a row starts two new processes, with one trio member each, which
talk over loopback with a keyring. The source makes the data, and the receiver
gets it. Keys and names have 32 bytes, and values are random.

A figure is the growth of a process's peak resident memory (VmHWM), from when
both members are ready until half a second after the data has arrived. It is
the peak that gets a container killed. The idle row is the whole peak before
any data. The page cache of a store and the buffers of sockets are not included.
"""

from __future__ import annotations

import argparse
import subprocess
import tempfile
import time
from dataclasses import dataclass, replace
from pathlib import Path

from common import harness, processes

MIB = 2**20
ROLES = ("source", "receiver")
SETTLE_SECONDS = 0.5
"""Time for the last save, and for the buffers of stalled streams to fill."""


@dataclass(frozen=True)
class Load:
    """``count`` items of ``size`` bytes. A step is a role and a command of ``memory/member.py``."""

    count: int
    size: int
    steps: list[tuple[str, str]]
    store: bool = False


EXPIRING = [("source", "write_expiring")]
SHARED = [("source", "write_shared"), ("receiver", "await_shared")]
LOADS = {
    "idle": Load(0, 0, []),
    "expiring-small": Load(131_072, 4, EXPIRING),
    "expiring-large": Load(8192, 16_000, EXPIRING, store=True),
    "shared-small": Load(65_536, 4, SHARED),
    "shared-large": Load(4096, 16_000, SHARED, store=True),
    "presence": Load(32_768, 0, [("source", "enter_rooms"), ("receiver", "await_rooms")]),
    "replica": Load(15, MIB, [("source", "create_replica"), ("receiver", "load_replica")]),
    "subscriptions": Load(10_000, 0, [("receiver", "subscribe")]),
    "unread-topic": Load(250, 65_536, [("receiver", "subscribe_once"), ("source", "publish")]),
    "unread-events": Load(50, MIB, [("receiver", "ignore_events"), ("source", "send_reliable")]),
    "unread-streams": Load(50, MIB, [("source", "serve_streams"), ("receiver", "stall_streams")]),
}


def run_once(load: Load, keyring: Path) -> dict[str, float]:
    """Return the MiB that the load adds for each role, or all of them if it has no steps."""
    with tempfile.TemporaryDirectory() as folder, processes.Children() as children:
        command = processes.module_command("memory.member")
        workers = {role: children.start(role, command) for role in ROLES}
        seeds = []
        for role, worker in workers.items():
            store = f"{folder}/{role}.db" if load.store else None
            opened = children.request(
                worker, "open", name=role, join=seeds, keyring=str(keyring), store=store
            )
            seeds.append(opened["address"])

        def read_peaks() -> dict[str, float]:
            return {role: children.request(workers[role], "peak")["mebibytes"] for role in ROLES}

        before = read_peaks()
        if not load.steps:
            return before
        for role, step in load.steps:
            children.request(workers[role], step, count=load.count, size=load.size)
        time.sleep(SETTLE_SECONDS)
        after = read_peaks()
        return {role: after[role] - before[role] for role in ROLES}


def main() -> None:
    """Parse the options and print the table."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", nargs="+", choices=LOADS, default=LOADS, help="run these rows")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each row")
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    options = parser.parse_args()
    rounds = 1 if options.quick else options.rounds
    harness.describe_run("Memory", {"rounds": rounds})

    measures = []
    with tempfile.TemporaryDirectory() as folder:
        keyring = Path(folder) / "cluster.keys"
        keygen = processes.module_command("trio_gossip", "keygen", "--out", str(keyring))
        subprocess.run(keygen, env=processes.child_environment(), check=True, capture_output=True)
        for name in options.only:
            load = LOADS[name]
            if options.quick:
                load = replace(load, count=min(load.count, 64), size=min(load.size, 1024))
            harness.print_note(f"{name}: {load.count} items of {load.size} bytes")
            runs = [run_once(load, keyring) for _ in range(rounds)]
            for role in ROLES:
                samples = [run[role] for run in runs]
                measures.append(harness.Measure(f"{name}, {role}", "MiB", samples))
    harness.print_measures("Peak resident memory", measures)
    harness.finish()


if __name__ == "__main__":
    main()
