"""Hosts get new addresses while their workers run, as after a restart of a DHCP server."""

import random

import pytest
import trio

from tests.runtime.finding.site import HOSTS, is_whole, open_site, until
from trio_gossip import MemberState

POOL = [f"10.9.0.{number}" for number in range(1, 7)]
"""The addresses that hosts can get. At first, they have the first three."""

MOVES = ("one", "some", "all", "swap", "rotation")

MEETING_SECONDS = 45.0


def draw_leases(move, addresses, rng):
    """Return the new address of each host that moves."""
    hosts = rng.sample(sorted(addresses), len(addresses))
    hosts = hosts[: {"one": 1, "some": 2, "swap": 2}.get(move)]
    if move in ("swap", "rotation"):
        taken = [addresses[host] for host in hosts]
        return dict(zip(hosts, [*taken[1:], taken[0]], strict=True))
    free = [address for address in POOL if address not in addresses.values()]
    return dict(zip(hosts, rng.sample(free, len(hosts)), strict=True))


def has_met(site, addresses):
    """Return whether all workers are ready, and list each other as alive at these addresses."""
    wanted = {(worker.name, addresses[worker.host]) for worker in site.workers}
    for worker in site.workers:
        alive = [member for member in worker.member.members() if member.state is MemberState.ALIVE]
        if {(member.name, member.address.host) for member in alive} != wanted:
            return False
    return is_whole(site.workers)


async def settle(site, addresses, story):
    assert await until(lambda: has_met(site, addresses), MEETING_SECONDS), story
    assert await until(lambda: len(site.runners) == 1, MEETING_SECONDS), story


async def play(network, join, workers, steps, rng):
    """Start some workers on each host, and play each step: a move, and the seconds of an outage."""
    async with open_site(network) as site:
        addresses = {host: host for host in HOSTS[: len(workers)]}
        story = [workers]
        for host, number in zip(addresses, workers, strict=True):
            site.launch(host, number, join=join)
        for worker in site.workers:
            await worker.opened.wait()
        await settle(site, addresses, story)

        for move, outage in steps:
            await trio.sleep(rng.uniform(0, 5))
            leases = draw_leases(move, addresses, rng)
            story.append((move, outage, leases))
            for host, address in leases.items():
                if outage:
                    network.isolate(host).end_after(outage)
                network.change_address(host, address)
            addresses |= leases
            await trio.sleep(outage)
            await settle(site, addresses, story)

        await trio.sleep(10)  # a claim from before the move may still take effect
        await settle(site, addresses, story)


@pytest.mark.history(8, quick=0)
@pytest.mark.parametrize("join", [POOL, "lan+broadcast"], ids=["pool", "broadcast"])
async def test_workers_meet_again_after_any_moves(gossip_network, join):
    rng = random.Random(gossip_network.seed)
    workers = [rng.randint(1, 2) for _ in range(rng.randint(2, 3))]
    steps = [(move, rng.choice([0, 5])) for move in rng.sample(MOVES, 3)]
    await play(gossip_network, join, workers, steps, rng)


@pytest.mark.long
@pytest.mark.parametrize(
    ("workers", "move"), [((1, 1, 1), "all"), ((2, 2), "swap"), ((2, 1, 2), "all")]
)
async def test_hosts_that_all_move_during_an_outage_meet_again(gossip_network, workers, move):
    await play(gossip_network, POOL, workers, [(move, 5)], random.Random(gossip_network.seed))
