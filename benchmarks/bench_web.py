"""What it costs to look at a cluster: CPU of an agent whose web address nobody reads, and the time
of a scrape by Prometheus.

CPU: agents of one cluster at rest, with and without ``--http``, at the same time on the same
machine. Scrape: all metrics of a member that knows 1,000 others, as text.
"""

from __future__ import annotations

import argparse
import random
import time

import harness
from harness import Measure, print_measures
from processes import Children
from prometheus_client import CollectorRegistry, generate_latest

from trio_gossip import Address, Member, MemberState
from trio_gossip.metrics import ClusterCollector
from trio_gossip.testing import GossipNetwork
from trio_gossip.testing.checkers.inside import context_of

MEMBERS = 1000
AGENTS = 3
"""Of each kind."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="a short run, to see that it works")
    options = parser.parse_args()
    rounds, seconds = (1, 2.0) if options.quick else (5, 20.0)
    harness.describe_run("Looking at a cluster", {"rounds": rounds, "seconds": seconds})
    plain, shown = at_rest(rounds, seconds)
    more = [b - a for a, b in zip(plain, shown, strict=True)]
    print_measures(
        "CPU of an agent at rest",
        [
            Measure("without a web address", "ms/s", plain),
            Measure("with one that nobody reads", "ms/s", shown),
            Measure("difference, round by round", "ms/s", more, aim=0.3),
        ],
    )
    network = GossipNetwork(seed=1)
    times = network.run(scrapes, network, 5 if options.quick else 100)
    print_measures("Scrape", [Measure(f"{MEMBERS} members", "ms", times, aim=20)])
    harness.finish()


def at_rest(rounds: int, seconds: float) -> tuple[list[float], list[float]]:
    """Milliseconds of CPU a second of each agent: first of those without a web address."""
    plain: list[float] = []
    shown: list[float] = []
    with Children() as children:
        first = children.agent("agent-0", "--no-control")
        ((_, started),) = children.collect(lambda _, line: line.get("event") == "started", 1)
        seed = started["address"]
        agents = [first]
        for number in range(1, 2 * AGENTS):
            web = ("--http", "127.0.0.1:0") if number % 2 else ()
            options = ("--no-control", "--join", seed, *web)
            agents.append(children.agent(f"agent-{number}", *options))
        children.collect(lambda _, line: line.get("event") == "join_result", len(agents) - 1)
        time.sleep(5.0)  # until gossip about the joins is over
        for _ in range(rounds):
            began, before = time.monotonic(), [each.cpu_seconds() for each in agents]
            time.sleep(seconds)
            passed = time.monotonic() - began
            costs = [
                1000 * (each.cpu_seconds() - was) / passed
                for each, was in zip(agents, before, strict=True)
            ]
            plain += costs[::2]
            shown += costs[1::2]
    return plain, shown


async def scrapes(network: GossipNetwork, count: int) -> list[float]:
    """Milliseconds of each of so many scrapes."""
    async with network.clusters("a") as (cluster,):
        node = context_of(cluster._driver)
        rng = random.Random(1)
        for number in range(MEMBERS):
            address = Address(f"10.0.{number // 250}.{number % 250}", 7946)
            member = Member(f"m{number}", address, MemberState.ALIVE, 1)
            node.table.insert(member, now=node.now, rng=rng)
        registry = CollectorRegistry()
        registry.register(ClusterCollector(cluster))
        times = []
        for _ in range(count):
            began = time.perf_counter()
            generate_latest(registry)
            times.append(1000 * (time.perf_counter() - began))
        return times


if __name__ == "__main__":
    main()
