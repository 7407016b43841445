"""Measure how fast presence changes reach all members.

Each member is an asyncio process on loopback. The steps are:
  - all entries: One member enters many users into a room at the same time.
  - one more: That member enters one user into another room.
  - at a new member: Another member joins, timed from the end of its join.
  - gone after SIGKILL: The first member is killed, and its entries vanish.

Each step lasts until presence.changes has yielded the complete list on the
last member, measured on the host's monotonic clock.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
import time
from collections import defaultdict
from contextlib import ExitStack

from common import harness
from common.processes import Child, Children, Line

from trio_gossip import Cluster, open_member


def report(**values: object) -> None:
    """Write a line for the benchmark's main process."""
    print(json.dumps({"at": time.monotonic(), **values}), flush=True)


async def follow(cluster: Cluster, room: str) -> None:
    """Report the length of each list of a room."""
    with cluster.presence.changes(room) as lists:
        async for people in lists:
            report(room=room, count=len(people))


async def work(name: str, seeds: list[str]) -> None:
    """Run a member that follows two rooms and executes commands until standard input closes."""
    async with open_member(name, "127.0.0.1:0", join=seeds) as cluster:
        report(address=str(cluster.local.address))
        tasks = [asyncio.create_task(follow(cluster, room)) for room in ("many", "one")]
        with ExitStack() as entries:
            while line := await asyncio.to_thread(sys.stdin.readline):
                command = json.loads(line)
                for number in range(command.get("count", 0)):
                    entries.enter_context(cluster.presence.enter(command["room"], f"user-{number}"))
                if command["do"] == "members":
                    report(done="members", members=len(cluster.members()))
        for task in tasks:
            task.cancel()


def start(children: Children, names: list[str], *seeds: str) -> list[tuple[Child, Line]]:
    """Start members, and return each process with the line that has its address and join time."""
    for name in names:
        children.start(name, [sys.executable, __file__, "--worker", name, *seeds])
    return children.collect(lambda _, line: "address" in line, len(names))


def listed_at(children: Children, room: str, count: int, members: int) -> float:
    """Wait until ``members`` members report ``count`` entries, and return the latest time."""
    wanted = {"room": room, "count": count}.items()
    lines = children.collect(lambda _, line: wanted <= line.items(), members)
    return max(float(line["at"]) for _, line in lines)


def play(members: int, entries: int, times: dict[str, list[float]]) -> None:
    """Run one cluster through all steps, and add their times in seconds."""
    with Children() as children:
        ((first, started),) = start(children, ["m0"])
        seed, names = started["address"], [f"m{number}" for number in range(1, members)]
        everyone = [first, *(child for child, _ in start(children, names, seed))]
        while any(line["members"] < members for line in children.request_all(everyone, "members")):
            time.sleep(0.2)
        for what, room, count in (("all entries", "many", entries), ("one more", "one", 1)):
            began = time.monotonic()
            first.send_command("enter", room=room, count=count)
            times[what].append(listed_at(children, room, count, members) - began)
        ((_, started),) = start(children, ["late"], seed)
        times["at a new member"].append(listed_at(children, "many", entries, 1) - started["at"])
        began = time.monotonic()
        first.process.kill()
        gone = {"room": "many", "count": 0}.items()
        lines = (line for _, line in children.read(60) if gone <= line.items())
        last = max(float(next(lines)["at"]) for _ in range(members))
        times["gone after SIGKILL"].append(last - began)


def main() -> None:
    """Parse the options and print a table for each size."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--size",
        nargs=2,
        type=int,
        action="append",
        metavar=("ENTRIES", "MEMBERS"),
        help="size to run, repeatable (default 1000 32 and 10000 4)",
    )
    parser.add_argument("--runs", type=int, default=3, help="clusters for each size")
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    parser.add_argument("--worker", nargs="+", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.worker:
        asyncio.run(work(options.worker[0], options.worker[1:]))
        return
    sizes = options.size or [(1000, 32), (10_000, 4)]
    if options.quick:
        sizes, options.runs = [(100, 2)], 1
    harness.describe_run("Presence", {"sizes": sizes, "runs": options.runs})
    for entries, members in sizes:
        times: dict[str, list[float]] = defaultdict(list)
        for _ in range(options.runs):
            play(members, entries, times)
        aims = {"all entries": 5.0}
        lines = [harness.Measure(what, "s", each, aims.get(what)) for what, each in times.items()]
        harness.print_measures(f"{entries} entries on {members} members", lines)
    harness.finish()


if __name__ == "__main__":
    main()
