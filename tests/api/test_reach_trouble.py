"""Which members have the trouble "hard to reach" while peers declare them failed."""

from contextlib import asynccontextmanager

import pytest
import trio

from trio_gossip import Address, Config, Reached, open_cluster
from trio_gossip._api.status import read_status, unready_cause
from trio_gossip.engine._claims.exclusion import EXCLUDED_SECONDS
from trio_gossip.testing import GossipNetwork
from trio_gossip.web._reports import status_record

pytestmark = pytest.mark.long

PUBLIC = Address("192.0.2.1", 7946)


def is_hard_to_reach(member):
    return any(
        trouble["kind"] == "hard to reach"
        for trouble in status_record(read_status(member))["troubles"]
    )


async def hard_to_reach_during(network, seconds, members):
    names = set()
    for _ in range(seconds):
        await network.run_for(1)
        names.update(member.local.name for member in members if is_hard_to_reach(member))
    return names


@asynccontextmanager
async def open_public_member(network):
    config = Config.lan(name="z", seed=network.seed, advertise=PUBLIC)
    async with network.transport("z") as transport, open_cluster(config, transport) as z:
        await z.join(["a:7946"])
        yield z


def test_a_member_whose_address_is_gone_says_so_and_changes_nothing_else(caplog):
    async def main():
        lease = network.virtual_address(PUBLIC.host, "z")
        async with network.clusters("a", "b") as peers, open_public_member(network) as z:
            await network.run_for(34)
            lease.end()
            assert not await hard_to_reach_during(network, 80, peers)
            for _ in range(60):
                await network.run_for(1)
                kind, advice = z.trouble()
                assert kind == "hard to reach"
            assert advice.startswith("other members keep declaring this one failed")
            assert advice in caplog.messages
            assert (unready_cause(z), z.local.address, z.reached) == (None, PUBLIC, Reached.YES)

            network.virtual_address(PUBLIC.host, "z")
            await network.run_for(30)
            assert z.trouble() is None

    # With this seed, the peers reap the member before it has asked them to dial it back.
    network = GossipNetwork(0)
    network.run(main)


@pytest.mark.parametrize("unheard", ["abc", "a"])
async def test_the_victims_of_a_deaf_peer_are_not_hard_to_reach(gossip_network, unheard):
    network = gossip_network
    async with network.clusters(*"abcz", config=Config.lan) as members:
        await network.run_for(10)
        for source in unheard:
            network.cut(source, "z")
        assert not await hard_to_reach_during(network, 90, members[:3])


@pytest.mark.parametrize("fault", ["pause", "isolate"])
async def test_a_member_that_keeps_returning_is_not_hard_to_reach(gossip_network, caplog, fault):
    network = gossip_network
    async with network.clusters(*"abc", config=Config.fast) as members:
        await network.run_for(10)
        end = trio.current_time() + 1.5 * EXCLUDED_SECONDS
        while trio.current_time() < end:
            with getattr(network, fault)("a"):
                await network.run_for(6)
            assert not await hard_to_reach_during(network, 3, members)
    assert "has declared this member failed" in caplog.text
    assert "keep declaring" not in caplog.text


async def test_a_member_that_returns_in_a_forbidden_subnet_is_told_of_that_cause(gossip_network):
    network = gossip_network

    @asynccontextmanager
    async def open_at(host, name, **changes):
        config = Config.lan(name=name, seed=network.seed + ord(name), **changes)
        async with network.transport(host) as transport, open_cluster(config, transport) as member:
            if name != "b":
                await member.join(["10.0.0.2:7946"])
            yield member

    old_subnet = ("10.0.0.0/24",)
    async with open_at("10.0.0.2", "b"), open_at("10.0.0.1", "a", allowed_networks=old_subnet):
        async with open_at("10.0.0.3", "z", incarnation=1):
            await network.run_for(70)
            network.isolate("10.0.0.3")
        await network.run_for(20)
        async with open_at("10.0.1.3", "z", incarnation=100) as z:
            await network.run_for(60)
            kind, advice = z.trouble()
    assert kind == "hard to reach"
    assert "allowed_networks" in advice
