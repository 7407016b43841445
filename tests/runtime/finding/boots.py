"""Pods that boot together behind one virtual address, and run their jobs before all have met.

``python -m tests.runtime.finding.boots FIRST COUNT`` counts the repeats and reports of many seeds.
"""

import random
import sys
from functools import partial
from itertools import count
from typing import NamedTuple

import trio

from tests.runtime.finding.site import is_whole, open_site, until
from tests.runtime.jobs.ledger import Kind, let_clocks_drift
from tests.runtime.jobs.verdicts import print_figures
from trio_gossip.services._finding.finding import REFUSING_SECONDS
from trio_gossip.testing import GossipNetwork

SERVICE = "10.96.0.1"
EMPTY_HOST = "10.96.0.2"
"""The host to which a Service without endpoints leads, because it refuses every connection."""

QUIET_AFTER = 150
"""Seconds after which a member of a small cluster has spent its further searches."""


class Timing(NamedTuple):
    """When pods start, and when the Service lists them.

    Attributes:
        start_spread: The seconds within which all pods start.
        probe_seconds: The longest wait of a ready pod for its next readiness probe.
        lists_unready: Whether the Service lists each pod from the beginning instead.
    """

    start_spread: float
    probe_seconds: float
    lists_unready: bool


class RoundRobin:
    """A stand-in for the generator with which the kit chooses a host behind a virtual address."""

    def __init__(self):
        self._turns = count()

    def choice(self, hosts):
        return hosts[next(self._turns) % len(hosts)]


class Service:
    """A virtual address, and the pods that it lists."""

    def __init__(self, site, address=SERVICE):
        self._site = site
        self._endpoints = []
        self.address = address
        site.network.add_host(EMPTY_HOST)
        site.network.virtual_address(address, EMPTY_HOST)

    def list_pod(self, host):
        self._endpoints.append(host)
        self._site.network.virtual_address(self.address, *self._endpoints)

    def unlist_pods(self):
        """Stop listing the pods, as when they fail a readiness probe, and return their hosts."""
        hosts, self._endpoints = self._endpoints, []
        self._site.network.virtual_address(self.address, EMPTY_HOST)
        return hosts

    async def start_pods(self, hosts, **options):
        """Start and list one pod after the other, and return their workers."""
        workers = []
        for host in hosts:
            self._site.network.add_host(host)
            workers += await self._site.start(host, join=[self.address], **options)
            self.list_pod(host)
            await trio.sleep(1)
        return workers


async def boot_pod(site, service, host, rng, timing):
    site.network.add_host(host)
    if timing.lists_unready:
        service.list_pod(host)
    await trio.sleep(rng.uniform(0, timing.start_spread))
    (worker,) = await site.start(host, join=[service.address])
    if not timing.lists_unready:
        await worker.member.wait_ready()
        await trio.sleep(rng.uniform(0, timing.probe_seconds))
        service.list_pod(host)


def offer_more_jobs(site, migration_seconds, worker):
    work = site.ledger.work
    worker.member.add_every("report", 2, work, Kind.PERIODIC, worker.name, 0.5)
    migration = worker.member, "migration", migration_seconds
    site.network.start_soon(worker.name, site.ledger.run_once, *migration)


async def boot_together(network, choice, *, timing=None, has_all_jobs=False):
    """Boot some pods, check that they end as one cluster with one runner, and return the ledger."""
    rng = random.Random(network.seed)
    pods = rng.randint(4, 6)
    if timing is None:
        spread = rng.choice([0, 0, 3])
        timing = Timing(spread, probe_seconds=spread, lists_unready=rng.random() < 0.5)
    if choice == "round-robin":
        network._routes._rng = RoundRobin()

    async with open_site(network) as site:
        if has_all_jobs:
            site.on_ready = partial(offer_more_jobs, site, rng.choice([0.1, 1, 4]))
        service = Service(site)
        async with trio.open_nursery() as nursery:
            for number in range(pods):
                host = f"10.9.1.{number + 1}"
                nursery.start_soon(boot_pod, site, service, host, rng, timing)

        def is_settled():
            return is_whole(site.workers) and len(site.runners) == 1

        assert await until(is_settled, QUIET_AFTER), [each.view for each in site.workers]
        await trio.sleep(5)
        assert is_settled()
        if timing.lists_unready:
            # A query can reach a running pod, and its dial one that has not started. Twice in a
            # row, that looks like a refusal, as the manual says. The report has to end.
            await until(
                lambda: all(each.trouble != "refusing" for each in site.workers), REFUSING_SECONDS
            )
        assert [each.trouble for each in site.workers] == [None] * pods
    return site.ledger


async def boot_apart(network):
    """Boot two pods, and a third while the Service lists none, and return their ledger."""
    async with open_site(network) as site:
        site.on_ready = partial(offer_more_jobs, site, 1)
        service = Service(site)
        await service.start_pods(["10.9.1.1", "10.9.1.2"])
        unlisted = service.unlist_pods()
        site.network.add_host("10.9.1.3")
        await site.start("10.9.1.3", join=[service.address])
        assert await until(lambda: len(site.runners) == 2, QUIET_AFTER)
        await trio.sleep(5)
        for host in unlisted:
            service.list_pod(host)
        assert await until(lambda: is_whole(site.workers), QUIET_AFTER)
        await trio.sleep(5)
    return site.ledger


def play_apart(seed):
    """Play a boot in which two groups are certain to run all jobs."""
    network = GossipNetwork(seed)
    let_clocks_drift(network)
    return network.run(boot_apart, network)


def play(seed):
    """Boot pods that also have a migration and a periodic job, and return their ledger."""
    network = GossipNetwork(seed)
    let_clocks_drift(network)
    rng = random.Random(f"{seed} service")
    choice = rng.choice(["random", "round-robin"])
    # Groups form apart mainly behind a Service that lists only ready pods.
    timing = Timing(rng.choice([0, 3]), probe_seconds=rng.choice([3, 10]), lists_unready=False)
    return network.run(partial(boot_together, network, choice, timing=timing, has_all_jobs=True))


if __name__ == "__main__":
    print_figures(play, *map(int, sys.argv[1:]))
