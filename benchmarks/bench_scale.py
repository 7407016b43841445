"""Measure what the services of trio-gossip cost each member as the cluster grows.

    bench_scale.py 8 32                           # all workloads, in virtual time
    bench_scale.py 128 -w chat --phases steady    # one workload, one phase
    bench_scale.py 128 -w cache --processes 4     # real sockets on 127.0.x.1, real time

Sixteen members share a host. The load of one member does not depend on the size of the cluster,
except in ``cache`` (``--rate`` messages in total) and ``chat`` (the rooms are shared out).
The members encrypt their traffic. Bytes are counted before that.

Workloads (join them with ``+`` to run them together):
    none      Membership alone.
    chat      Django Channels: a topic for each process and each room of 2 to 5 users. Each second,
              one user of each member changes rooms and is greeted 50 ms later, one speaks, and
              0.4 messages go to a random room or process.
    cache     One topic that all subscribe to, and random members publish on.
    fanout    The same, with two messages a second from each member, as in broadcasts to all.
    presence  100 users for each member, who watch their rooms. Each second one changes rooms.
    jobs      Ten singleton jobs and ten jobs with a period of two seconds, offered by all.
    leases    The same with ``majority_of``.
    calls     Five ``ask_any`` and five ``ask_owner`` a second from each member. Once in each
              phase, all members ask for the same key at the same moment.

Phases: ``start`` (always), ``steady``, ``crash`` (one member is killed and restarts), ``rolling``
(all leave and restart, in eight waves), and ``idle``.

The exit code is 1 if a message is lost, repeated or out of order, if there is a gap that no crash
explains, if presence ends up wrong, if a job has two runners or none, or if a call fails without a
crash. In virtual time the CPU column includes the simulated network.
"""

from __future__ import annotations

import argparse
import multiprocessing
import sys

from scale.report import report
from scale.run import work

WORKLOADS = "none", "chat", "cache", "fanout", "presence", "jobs", "leases", "calls"


def measure(size, workloads, options):
    context = multiprocessing.get_context("fork")
    number = options.processes or 1
    results = context.Queue()
    barrier = context.Barrier(number) if number > 1 else None
    children = [
        context.Process(
            target=work, args=(results, size, workloads, options, part, barrier), daemon=True
        )
        for part in range(number)
    ]
    for child in children:
        child.start()
    parts = []
    while len(parts) < number and None not in parts:
        parts.append(results.get())
    for child in children:
        child.kill()
        child.join()
    if None in parts:
        print(f"{'+'.join(workloads):9} {size:5} FAILED: the run raised an exception")
        return False
    return report(size, workloads, options, parts)


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("sizes", type=int, nargs="*", metavar="N", default=[32])
    parser.add_argument("-w", "--workloads", default=",".join(WORKLOADS))
    parser.add_argument(
        "--phases", default="steady,crash,rolling,idle", type=lambda text: text.split(",")
    )
    parser.add_argument("--seconds", type=float, default=10.0, help="length of the steady phase")
    parser.add_argument(
        "--settle", type=float, default=25.0, help="quiet seconds before idle, or the end"
    )
    parser.add_argument("--idle", type=float, default=30.0, help="length of the idle phase")
    parser.add_argument(
        "--ramp", type=float, default=1.0, help="seconds over which the workloads start"
    )
    parser.add_argument("--rooms", type=int, default=10_000, help="rooms of the chat")
    parser.add_argument("--rate", type=float, default=20.0, help="messages a second in cache")
    parser.add_argument(
        "--processes", type=int, default=0, help="use real sockets, in this many processes"
    )
    parser.add_argument("--profile", default="lan", choices=["lan", "safe"])
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--quick", action="store_true", help="a smoke test")
    options = parser.parse_args()
    if options.quick:
        options.sizes = [4]
        options.workloads = "chat+presence+calls+leases"
        options.rooms = 50
        options.phases = ["steady", "crash"]
        options.seconds = 1.0
        options.settle = 5.0
    groups = [each.split("+") for each in options.workloads.split(",")]
    if unknown := {each for group in groups for each in group}.difference(WORKLOADS):
        parser.error(f"unknown workloads: {', '.join(sorted(unknown))}")
    if unknown := set(options.phases).difference(["steady", "crash", "rolling", "idle"]):
        parser.error(f"unknown phases: {', '.join(sorted(unknown))}")
    print(
        "For each member. Sockets and MB (growth of the peak) are at the end of the phase;"
        " the rest is per second."
    )
    print(
        "workload      N phase    sockets   dials packets  writes      kB  CPU ms     MB"
        "  delay in ms: median/p99/max"
    )
    sys.stdout.flush()
    outcomes = [measure(size, group, options) for group in groups for size in options.sizes]
    return 0 if all(outcomes) else 1


if __name__ == "__main__":
    sys.exit(main())
