"""Measure a server that gets more calls than it can compute, beside grpc.aio.

The handler computes in Python for a fixed CPU time, and the capacity is the
number of such calls that fit into a second. A caller in another process offers
0.5, 1, 2 and 5 times the capacity, one after the other, at a fixed rate that
does not wait for responses. Then it returns to 0.5. The same load also comes
from 16 callers in that process, since real surges come from many workers.

  0.5 x to 5 x:    The calls that were answered within their timeout during that
                   step, as a share of the capacity.
  Recovery:        Seconds from the end of the surge until the start of the last
                   call that failed. The run gives up after 20 s.
  Declared failed: The rounds in which the caller saw a member declared failed.

Each server runs with its default limit. --limits sets others, which for grpc.aio
is maximum_concurrent_rpcs. The two kinds "to_thread" are async handlers that
compute in a thread. Each round has new processes. It needs two idle cores.
trio-gossip encrypts its traffic, and grpc.aio does not.
"""

from __future__ import annotations

import argparse
import json
from importlib.util import find_spec

from common.harness import describe_run, finish, format_cell, print_note
from common.processes import TIMEOUT_SECONDS, Children, module_command
from overload.client import LOADS, RECOVERY_SECONDS_MAX
from overload.server import GRPC, SERVERS

QUICK = {
    "rounds": 1,
    "seconds": [0.1] * len(LOADS),
    "limits": [8],
    "callers": [2],
    "kinds": ["asyncio", GRPC],
}


def measure(kind, limit, callers, options):
    """Run one server through all steps, and return the caller's results."""
    work_seconds = options.milliseconds / 1000
    with Children() as children:
        settings = {"kind": kind, "seconds": work_seconds, "limit": limit}
        children.start("server", module_command("overload.server", json.dumps(settings)))
        ((_, started),) = children.collect(lambda _, line: "address" in line, 1)

        settings = {
            "kind": kind,
            "address": started["address"],
            "callers": callers,
            "capacity": 1 / work_seconds,
            "seconds": options.seconds,
            "size": options.size,
            "timeout": options.timeout,
        }
        children.start("caller", module_command("overload.client", json.dumps(settings)))
        patience = sum(options.seconds) + RECOVERY_SECONDS_MAX + TIMEOUT_SECONDS
        ((_, results),) = children.collect(lambda _, line: "shares" in line, 1, patience)
    print_note(f"{kind}, limit {limit or 'default'}, callers {callers}: {results}")
    return results


def print_row(kind, limit, callers, rounds):
    cells = [kind, str(limit or "default"), str(callers)]
    for step in range(len(LOADS)):
        cells.append(format_cell([results["shares"][step] for results in rounds]))
    cells.append(format_cell([results["recovery"] for results in rounds]))
    if kind == GRPC:
        cells.append("")
    else:
        cells.append(f"{sum(results['failures'] > 0 for results in rounds)} of {len(rounds)}")
    print(f"| {' | '.join(cells)} |")


def compare(options):
    describe_run("Overload", vars(options))
    kinds = list(options.kinds)
    if GRPC in kinds and find_spec("grpc") is None:
        print("grpc.aio is not installed, and is left out")
        kinds.remove(GRPC)

    rows = {
        (kind, limit, callers): []
        for callers in options.callers
        for limit in options.limits
        for kind in kinds
    }
    for _ in range(options.rounds):
        for (kind, limit, callers), rounds in rows.items():
            rounds.append(measure(kind, limit, callers, options))

    loads = [f"{load} x" for load in LOADS]
    titles = ["Server", "Limit", "Callers", *loads, "Recovery (s)", "Declared failed"]
    print(f"\n| {' | '.join(titles)} |")
    print("|" + "---|" * len(titles))
    for (kind, limit, callers), rounds in rows.items():
        print_row(kind, limit, callers, rounds)
    finish()


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--kinds", nargs="+", choices=SERVERS, default=list(SERVERS), help="servers to run")
    add("--limits", nargs="+", type=int, default=[0], help="limits; 0 is the default (0)")
    add("--callers", nargs="+", type=int, default=[1, 16], help="numbers of callers (1 16)")
    add("--milliseconds", type=float, default=20, help="CPU time of a call (20)")
    add("--timeout", type=float, default=1, help="timeout of a call in seconds (1)")
    add("--size", type=int, default=100, help="bytes of a request (100)")
    add(
        "--seconds",
        nargs=len(LOADS),
        type=float,
        default=[1, 2, 3, 8],
        help="length of each step (1 2 3 8)",
    )
    add("--rounds", type=int, default=3, help="rounds (3)")
    add("--quick", action="store_true", help="a smoke test")
    if parser.parse_args().quick:
        parser.set_defaults(**QUICK)
    compare(parser.parse_args())


if __name__ == "__main__":
    main()
