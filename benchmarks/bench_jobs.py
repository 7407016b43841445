"""Measure singleton jobs: handover gaps, packets and CPU time.

Real, encrypted clusters run in one process, on the test kit's network (0.2 to
1 ms each way) with virtual time. Every member offers every job. Each size runs
twice, with and without jobs, through the same phases of ten seconds each: all
members offer their jobs (start); nothing happens (rest); one member leaves
(leave); that member joins again (join).

A handover gap is the virtual time between the end of a job on one member and
its start on the next. Packets and CPU time are per member and phase. CPU time
includes trio and the network, so read the difference between the two runs. The
garbage collector is disabled during a run, because it would traverse the
objects of all members, which no real member has to do.
"""

from __future__ import annotations

import argparse
import gc
import time
from collections import Counter
from collections.abc import Generator
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

import trio
from common import harness

from trio_gossip import Cluster
from trio_gossip.testing import GossipNetwork
from trio_gossip_transports import Keyring

PHASE_SECONDS = 10.0
"""Virtual seconds of each phase."""


class Cost(NamedTuple):
    """What one phase costs each member."""

    packets: float
    cpu_ms: float


class Run:
    """One cluster's run through the phases, and its results."""

    def __init__(self, network: GossipNetwork, members: int, jobs: int, *, leases: bool) -> None:
        self.network = network
        self.members = members
        self.jobs = jobs
        self.majority_of = members if leases else None
        self.costs: dict[str, Cost] = {}
        """The cost of each phase, by its name."""
        self.gaps: list[float] = []
        self.overlaps = 0
        self._running = Counter[str]()
        self._ended: dict[str, float] = {}

    async def job(self, key: str) -> None:
        """Run until cancelled, and record gaps and overlaps."""
        self.overlaps += self._running[key]
        self._running[key] += 1
        if key in self._ended:
            self.gaps.append(1e3 * (trio.current_time() - self._ended.pop(key)))
        try:
            await trio.sleep_forever()
        finally:
            self._running[key] -= 1
            self._ended[key] = trio.current_time()

    @contextmanager
    def phase(self, name: str) -> Generator[None]:
        """Record the cost of the block, and check that it ends with every job running."""
        sent = self.network.statistics().sent
        cpu = time.process_time()
        yield
        packets = self.network.statistics().sent - sent
        cpu = time.process_time() - cpu
        self.costs[name] = Cost(packets / self.members, 1e3 * cpu / self.members)
        if (running := self._running.total()) != self.jobs:
            raise RuntimeError(f"{running} of {self.jobs} jobs run after the phase {name!r}")

    async def play(self) -> None:
        """Run all phases."""
        names = [f"m{number:03}" for number in range(self.members)]
        members = self.network.clusters(*names, keyring=Keyring([bytes(32)]))
        async with members as clusters, trio.open_nursery() as nursery:
            await self.network.run_for(PHASE_SECONDS)
            with self.phase("start"):
                for cluster in clusters:
                    self._offer(nursery, cluster)
                await self.network.run_for(PHASE_SECONDS)
            with self.phase("rest"):
                await self.network.run_for(PHASE_SECONDS)
            owner = clusters[0].owners("job-0")[0].name
            leaver = clusters[names.index(owner)]
            with self.phase("leave"):
                await leaver.leave()
                await self.network.run_for(PHASE_SECONDS)
            with self.phase("join"):
                await leaver.join([leaver.members()[-1].address, leaver.members()[0].address])
                await self.network.run_for(PHASE_SECONDS)
            nursery.cancel_scope.cancel()

    def _offer(self, nursery: trio.Nursery, cluster: Cluster) -> None:
        offer = partial(cluster.run_while_owner, majority_of=self.majority_of)
        for key in map("job-{}".format, range(self.jobs)):
            nursery.start_soon(offer, key, self.job, key)


def play(seed: int, members: int, jobs: int, *, leases: bool) -> Run:
    """Run one cluster through the phases."""
    network = GossipNetwork(seed, latency=(0.0002, 0.001))
    run = Run(network, members, jobs, leases=leases)
    gc.collect()
    gc.disable()
    network.run(run.play)
    return run


def measure(members: int, jobs: int, options: argparse.Namespace) -> list[harness.Measure]:
    """Return the lines of the table for one size."""
    seeds = range(options.runs)
    plain = [play(seed, members, 0, leases=False) for seed in seeds]
    loaded = [play(seed, members, jobs, leases=options.leases) for seed in seeds]
    lines = [
        harness.Measure("handover gap", "ms", [gap for run in loaded for gap in run.gaps]),
        harness.Measure("overlaps", "", [run.overlaps for run in loaded], aim=0),
    ]
    for phase in loaded[0].costs:
        for field, what, unit in (("packets", "packets", ""), ("cpu_ms", "CPU", "ms")):
            for label, runs in (("without jobs", plain), ("with jobs", loaded)):
                samples = [getattr(run.costs[phase], field) for run in runs]
                lines.append(harness.Measure(f"{phase}: {what} per member, {label}", unit, samples))
    return lines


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
        metavar=("JOBS", "MEMBERS"),
        help="size to run, repeatable (default 100 10)",
    )
    parser.add_argument("--runs", type=int, default=3, help="seeds for each size (default 3)")
    parser.add_argument("--leases", action="store_true", help="run every job with majority_of")
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    options = parser.parse_args()
    sizes = options.size or [(100, 10)]
    if options.quick:
        sizes = [(20, 4)]
        options.runs = 1
    harness.describe_run("Jobs", {"sizes": sizes, "runs": options.runs, "leases": options.leases})
    for jobs, members in sizes:
        harness.print_measures(f"{jobs} jobs on {members} members", measure(members, jobs, options))
    harness.finish()


if __name__ == "__main__":
    main()
