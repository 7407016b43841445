"""Measure real processes on loopback: a mass join, and the memory of an agent.

Parts (--only):
  fleet: 300 members in two processes join one seed at the same time. The
      clock stops when the last member sees all others.
  memory: Resident memory of one agent, including shared libraries. The other
      99 members share a process.

Neither part encrypts its traffic.
"""

from __future__ import annotations

import argparse
import time

from common import harness
from common.harness import Measure, print_measures, print_note
from common.processes import ENDED, Child, Children

SETTLE_SECONDS = 6.0
"""Seconds to wait after a join, until gossip has ended and its memory is being reused."""


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    parser.add_argument("--only", choices=[name for name, _ in PARTS], help="run only this part")
    parser.add_argument("--rounds", type=int, default=None, help="rounds of joins (default 4)")
    parser.add_argument("--fleet", type=int, default=None, help="fleet size (default 300)")
    options = parser.parse_args()
    quick = options.quick
    options.rounds = options.rounds or (2 if quick else 4)
    options.fleet = options.fleet or (20 if quick else 300)
    parameters = {name: value for name, value in vars(options).items() if value is not None}
    harness.describe_run("Processes on loopback sockets", parameters)
    for name, part in PARTS:
        if options.only in (None, name):
            part(options)
    harness.finish()


# -- joining ----------------------------------------------------------------------------


def fleet(options: argparse.Namespace) -> None:
    """Measure the joining of a large fleet in two processes, which are killed after each round."""
    n = options.fleet
    rounds = []
    for _ in range(options.rounds):
        with Children() as children:
            rounds.append(_join(children, [children.worker("one"), children.worker("two")], n))
    seconds, failed, cpu = zip(*rounds, strict=True)
    print_measures(
        f"A fleet: {n} members in two processes join one seed concurrently",
        [
            Measure("until converged", "s", seconds, 20.0),
            Measure("failed join calls", "", failed, 0.0, by_mean=True),
            Measure("CPU per member", "ms", [1000 * each / n for each in cpu]),
        ],
    )


def _join(children: Children, workers: list[Child], n: int) -> tuple[float, int, float]:
    """Join ``n`` members, and return the seconds to converge, failed joins and CPU seconds."""
    print_note(f"{n} members join in {len(workers)} process(es)")
    share = n // len(workers)
    addresses: dict[str, str] = {}
    for at, worker in enumerate(workers):
        names = [f"member-{at * share + number:09}" for number in range(share)]
        addresses |= children.request(worker, "open", names=names)["addresses"]
    seed = addresses["member-000000000"]
    started = time.monotonic()
    cpu = sum(worker.cpu_seconds() for worker in workers)
    answers = children.request_all(workers, "join", timeout=max(60, n / 2), seed=seed, expect=n)
    cpu = sum(worker.cpu_seconds() for worker in workers) - cpu
    failed = [error for line in answers for error in line["failed"]]
    if failed:
        print_note(failed[0])
    last: float = max(max(line["times"].values()) for line in answers)
    return last - started, len(failed), cpu


# -- memory -----------------------------------------------------------------------------


def memory(options: argparse.Namespace) -> None:
    """Measure the memory of one agent among 100 members. The other members share a process."""
    with Children() as children:
        others = children.worker("others")
        names = [f"member-{number:09}" for number in range(99)]
        addresses = children.request(others, "open", names=names)["addresses"]
        seed = addresses[names[0]]
        children.request(others, "join", seed=seed, expect=99)
        # The other members run on bare sockets, and memberlist's figures are unencrypted too.
        agent = children.agent("agent", "--join", seed, "--plain")
        known: set[str] = set()
        alone = 0.0
        for child, line in children.read(30.0):
            if ENDED in line:
                raise RuntimeError(f"{child.name} exited with code {child.process.wait()}")
            if child is agent and line.get("event") == "started":
                alone = agent.resident_megabytes()
            if child is agent and line.get("event") == "member_joined":
                known.add(line["member"]["name"])
            if len(known - {"agent"}) == 99:
                break
        else:
            raise RuntimeError(f"the agent has seen {len(known)} of 99 members")
        print_note("one hundred members have converged")
        time.sleep(1.0 if options.quick else SETTLE_SECONDS)
        resident = agent.resident_megabytes()
    print_measures(
        "Memory of one agent",
        [
            Measure("RSS when started", "MB", [alone], memberlist="7.5-9.2 (library alone)"),
            Measure("RSS at 100 members", "MB", [resident], 45.0, memberlist="12.5-14.3 at 10"),
        ],
    )


PARTS = (("fleet", fleet), ("memory", memory))

if __name__ == "__main__":
    main()
