"""Measure RPC latency and throughput, compared with gRPC and ZeroMQ.

Each contender has two processes on loopback that echo 100 bytes: first one
call at a time (median latency), then 64 concurrent calls (calls per second).
CPU time is that of both processes for one call. --sizes adds other sizes for
"ask"; those above 100 kB have 8 concurrent calls.

trio-gossip runs on trio, asyncio and threads. It encrypts, as it does by
default, except in the rows "+plain". Its methods are:

  ask, ask_any  bytes, to a member by its name or by a tag
  deadline      ask with a timeout
  typed         a small pydantic model
  timeout       the typed call with a timeout
  ask_json      the fields of that model
  ask_owner     bytes with a timeout, to the owner of a key (only on request)

gRPC uses a unary method without protobuf, and encrypts only in the rows
"+tls". "grpc.sync" has a pool of threads on each side. ZeroMQ uses a DEALER
and a ROUTER under asyncio, and does not encrypt. The last table shows what a
timeout and types each add to a call of bytes on asyncio, beside grpc.aio.

All processes stay alive, and the contenders alternate in short rounds, so a
change of load affects all of them alike. Each ratio is the median of the
ratios within a round. The default run takes about two and a half minutes.

--targets takes only the three main ratios, in about half a minute:

  - the encrypted typed call with a timeout, against grpc.aio: latency
  - ask and ask_any with plain=True, against ZeroMQ: calls per second

--applications takes four other ratios, in about a minute:

  - blocking ask with a timeout, against grpc.sync: latency
  - the same from 16 threads: calls per second
  - ask_owner against ask, from threads: CPU time
  - writing and reading a small model that leaves its defaults unset, against
    pydantic by hand: CPU time. Both use an expiring map of a lone member.

--instructions counts the instructions of a call under valgrind's callgrind,
which depend little on the machine's load. They omit the kernel's work. By
default it counts the typed call with a timeout on asyncio.

Install the other contenders with "pip install --group bench". The script names
those that are missing and runs without them.
"""

from __future__ import annotations

import argparse
import os
import sys
from pathlib import Path

from calls.instructions import print_counts
from calls.models import print_models
from calls.pair import OURS, PEERS, SMALL, Row, installed
from calls.ratios import APPLICATIONS, MAIN, print_targets
from calls.table import print_table
from common.harness import ROOT, load_average

METHODS = ["ask", "ask_any", "ask_json", "typed", "timeout", "deadline", "ask_owner"]
ROUNDS = {"table": 5, "targets": 9, "applications": 15, "instructions": 5}
IDLE_SECONDS = 5
"""Duration of the count of instructions without calls, which covers several periods of timers."""


def methods_of(kind, wanted):
    """Return those of the ``wanted`` methods that a contender has, or its usual ones."""
    if kind in PEERS:
        available = ["ask"] if kind == "zeromq" else ["ask", "deadline"]
        return [method for method in available if not wanted or method in wanted]
    if wanted:
        return wanted
    if kind.endswith("+plain"):
        return ["ask", "ask_any"]
    return [method for method in METHODS if method != "ask_owner"]


def select_rows(kinds, methods, sizes):
    """Return the rows of a run. Only ``ask`` has a row for each size."""
    return [
        Row(kind, method, size)
        for size in sizes
        for kind in kinds
        for method in methods_of(kind, methods)
        if size == SMALL or method == "ask"
    ]


def parse_options():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    modes = parser.add_mutually_exclusive_group()
    for mode, text in [
        ("targets", "take only the three main ratios"),
        ("applications", "take only the four other ratios"),
        ("instructions", "count instructions instead of time"),
    ]:
        modes.add_argument(f"--{mode}", dest="mode", action="store_const", const=mode, help=text)
    parser.set_defaults(mode="table")
    add = parser.add_argument
    add("--kinds", nargs="+", choices=[*OURS, *PEERS], metavar="KIND", help="of %(choices)s")
    add("--methods", nargs="+", choices=METHODS, metavar="METHOD", help="of %(choices)s")
    add("--sizes", nargs="+", type=int, default=[SMALL], help="bytes of a request (default 100)")
    add("--rounds", type=int, help="rounds (default 5 to 15, depending on the mode)")
    add("--seconds", type=float, default=0.35, help="duration of each timed measurement")
    add("--calls", type=int, default=256, help="calls of each round, with --instructions")
    add("--profiles", type=Path, help="folder that keeps callgrind's last profile of each row")
    add("--checkout", type=Path, default=ROOT, help="source tree whose calls are measured")
    add("--quick", action="store_true", help="run one short round")
    options = parser.parse_args()
    options.rounds = options.rounds or ROUNDS[options.mode]
    if options.quick:
        options.rounds = 1
        options.seconds = 0.1
        options.calls = 8
    if options.mode == "instructions":
        options.kinds = options.kinds or ["asyncio"]
        options.methods = options.methods or (["timeout"] if options.sizes == [SMALL] else ["ask"])
    is_fixed = options.mode in ("targets", "applications")
    if is_fixed and (options.methods or options.sizes != [SMALL]):
        parser.error(f"--{options.mode} has its own methods and sizes")
    if not (options.checkout / "trio_gossip").is_dir():
        parser.error(f"{options.checkout} is no checkout of trio-gossip")
    return options


def main():
    options = parse_options()
    print(f"Python {sys.version.split()[0]}, {os.cpu_count()} cores, load {load_average():.1f}")
    kinds = installed(options.kinds or [*OURS, *PEERS])
    rows = select_rows(kinds, options.methods, options.sizes)
    if not rows:
        raise SystemExit("no installed contender has a row for these --methods and --sizes")
    checkout = options.checkout.resolve()
    match options.mode:
        case "table":
            print_table(rows, options.rounds, options.seconds, checkout)
        case "targets":
            print_targets(MAIN, kinds, options.rounds, options.seconds, checkout)
        case "applications":
            print_targets(APPLICATIONS, kinds, options.rounds, options.seconds, checkout)
            print_models(options.rounds, options.seconds)
        case "instructions":
            idle_seconds = options.seconds if options.quick else IDLE_SECONDS
            print_counts(
                rows, options.rounds, options.calls, idle_seconds, checkout, options.profiles
            )
    print(f"load {load_average():.1f}")


if __name__ == "__main__":
    main()
