"""Measure the idle cost of the setting quorum, and how long a lone survivor refuses logins.

All members run in the test kit, in virtual time, each on a host of its own.

Tables:
  - Idle cost: Packets are counted as each member sends them, so pings and
    acks both count. The busiest member is a listed one, if there is a list.
    CPU time is that of this whole process, including the simulated network,
    divided by the members and the virtual seconds. Each seed is one sample.
  - A lone survivor: Two of three hosts vanish. The third member writes and
    flushes, with a timeout of a second, until a flush names nobody.
"""

from __future__ import annotations

import argparse
import logging
import statistics
import time
from contextlib import suppress
from typing import Any, NamedTuple

from common import harness
from common.harness import Measure, print_measures

from trio_gossip import PeerUnreachableError
from trio_gossip.testing import GossipNetwork

WARM_SECONDS = 5.0
RETRY_SECONDS = 0.1
LISTED_HOSTS = {"no setting": 0, "a referee": 1, "three hosts": 3}
SURVIVOR_SETTINGS: list[dict[str, Any]] = [
    {"quorum": ["survivor"]},
    {},
    {"max_factor": 2},
    {"awareness_max": 2},
    {"max_factor": 2, "awareness_max": 2},
]


class IdleCost(NamedTuple):
    """Each member's packets per second, and the CPU seconds per member and second."""

    rates: list[float]
    cpu: float


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--sizes", type=int, nargs="+", default=[6, 100], help="numbers of members")
    parser.add_argument("--seconds", type=float, default=10.0, help="virtual seconds to count")
    parser.add_argument("--seeds", type=int, default=3, help="runs of each case")
    options = parser.parse_args()
    logging.disable(logging.WARNING)
    harness.describe_run("quorum", vars(options))

    for size in options.sizes:
        print_measures(f"Idle cost with {size} members", idle_measures(size, options))
    survivors = [
        Measure(
            str(settings or "defaults"),
            "s",
            [seconds_without_logins(seed, settings) for seed in range(options.seeds)],
        )
        for settings in SURVIVOR_SETTINGS
    ]
    print_measures("A lone survivor: time until a flush succeeds", survivors)
    harness.finish()


def idle_measures(size: int, options: argparse.Namespace) -> list[Measure]:
    measures = []
    for title, listed in LISTED_HOSTS.items():
        harness.print_note(f"{size} members, {title}")
        runs = [idle_cost(seed, size, listed, options.seconds) for seed in range(options.seeds)]
        measures += [
            Measure(f"{title}: packets, mean", "1/s", [statistics.mean(run.rates) for run in runs]),
            Measure("  packets, busiest member", "1/s", [max(run.rates) for run in runs]),
            Measure("  CPU per member", "ms/s", [1000 * run.cpu for run in runs]),
        ]
    return measures


def idle_cost(seed: int, size: int, listed: int, seconds: float) -> IdleCost:
    """Measure an idle cluster of ``size`` members, whose quorum lists ``listed`` of them."""
    network = GossipNetwork(seed)
    names = [f"n{number:04}" for number in range(size)]

    async def measure() -> IdleCost:
        async with network.clusters(*names, quorum=names[:listed]) as members:
            await network.run_for(WARM_SECONDS)
            before = [member.statistics().transport.sent for member in members]
            started = time.process_time()
            await network.run_for(seconds)
            cpu_seconds = time.process_time() - started
            after = [member.statistics().transport.sent for member in members]
            assert all(member.is_ready for member in members)
        rates = [(last - first) / seconds for first, last in zip(before, after, strict=True)]
        return IdleCost(rates, cpu_seconds / size / seconds)

    return network.run(measure)


def seconds_without_logins(seed: int, settings: dict[str, Any]) -> float:
    """Return the time from the loss of both peers until a flush names nobody."""
    network = GossipNetwork(seed)

    async def measure() -> float:
        async with network.clusters("survivor", "b", "c", **settings) as (survivor, _, _):
            sessions = survivor.expiring("sessions", ttl=3600)
            sessions.set_json("ann", value=True)
            await network.run_for(WARM_SECONDS)
            network.isolate(survivor)
            lost_at = network.now
            while True:
                sessions.set_json("bob", value=True)
                with suppress(PeerUnreachableError):
                    if not await sessions.flush(timeout=1):
                        return network.now - lost_at
                await network.run_for(RETRY_SECONDS)

    return network.run(measure)


if __name__ == "__main__":
    main()
