"""Measure the cost of monitoring: an idle web server, and a Prometheus scrape.

CPU: Idle agents of one cluster run side by side, with and without --http. No
client connects to the web server.

Scrape: The time to render all metrics as text, for a member that knows 1,000
others.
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
"""Number of agents with a web server, and also without."""


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    options = parser.parse_args()
    rounds, seconds = (1, 2.0) if options.quick else (5, 20.0)
    harness.describe_run("Monitoring a cluster", {"rounds": rounds, "seconds": seconds})
    plain, shown = at_rest(rounds, seconds)
    more = [b - a for a, b in zip(plain, shown, strict=True)]
    print_measures(
        "CPU of an idle agent",
        [
            Measure("without a web server", "ms/s", plain),
            Measure("with an unused web server", "ms/s", shown),
            Measure("difference, round by round", "ms/s", more, aim=0.3),
        ],
    )
    network = GossipNetwork(seed=1)
    times = network.run(scrapes, network, 5 if options.quick else 100)
    print_measures("Scrape", [Measure(f"{MEMBERS} members", "ms", times, aim=20)])
    harness.finish()


def at_rest(rounds: int, seconds: float) -> tuple[list[float], list[float]]:
    """Return each agent's CPU milliseconds per second, without and with a web server."""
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
        time.sleep(5.0)  # until gossip about the joins has ended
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
    """Return the duration of each of ``count`` scrapes in milliseconds."""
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
