"""Hosts that are listed by name: outages of DNS, deleted names, and second interfaces."""

from contextlib import ExitStack
from types import SimpleNamespace

import pytest
import trio

from tests.runtime.quorum.test_quorum import HOSTS, LEASE, site
from trio_gossip import Address, Config, serve_cluster
from trio_gossip.transport import TransportWrapper
from trio_gossip_transports import MemoryNetwork

NAMES = ["web-1", "web-2", "web-3"]
BRIDGE = "172.17.0.1"
LINK_LOCAL = ["fe80::1", "fe80::2", "169.254.0.9"]
LOOKUP_SECONDS = 5
"""Seconds between two lookups of a host that responds, shortened for these tests."""


@pytest.fixture
def network(gossip_network, monkeypatch):
    monkeypatch.setattr("trio_gossip.services._quorum.hosts.LOOKUP_SECONDS", LOOKUP_SECONDS)
    for position, name in enumerate(NAMES):
        # After an outage, the names thus return one by one.
        gossip_network.set_name(name, HOSTS[position], delay=0.1 * position)
    return gossip_network


@pytest.mark.long
async def test_neither_an_outage_of_dns_nor_its_end_changes_a_vote(network, caplog):
    async with site(network, (1, 1, 1), NAMES):
        await network.run_for(LEASE)
        caplog.clear()
        with ExitStack() as outage:
            for name in NAMES:
                outage.enter_context(network.unresolvable(name))
            await network.run_for(LOOKUP_SECONDS + 10)
        await network.run_for(5)
        assert "quorum" not in caplog.text


@pytest.mark.long
async def test_an_outage_of_dns_stops_nobody_even_if_the_name_seems_gone(network):
    async with site(network, (1, 1), ["web-1"]) as members:
        with network.unresolvable("web-1", temporary=True):
            await network.run_for(LOOKUP_SECONDS + LEASE + 2)
            assert members["b0"].is_ready
        with network.unresolvable("web-1"):
            await network.run_for(LOOKUP_SECONDS + LEASE + 2)
            assert all(member.is_ready for member in members.values())


@pytest.mark.long
async def test_a_deleted_name_loses_its_vote_although_its_address_responds(network):
    async with site(network, (1, 1, 1), NAMES) as members:
        network.set_name("web-3")
        await network.run_for(LOOKUP_SECONDS + 1)
        network.partition(HOSTS[:1], HOSTS[1:])
        await network.run_for(LEASE)
        assert not any(member.is_ready for member in members.values())


@pytest.mark.long
async def test_a_second_host_with_the_referees_answer_stops_in_a_partition(network):
    async with site(network, (1, 1), ["web-1"]) as members:
        network.set_name("web-1", HOSTS[0], "169.254.0.9")
        network.partition(HOSTS[:1], HOSTS[1:2])
        await network.run_for(LEASE - 1)
        for _ in range(LOOKUP_SECONDS + 6):
            await network.run_for(1)
            assert members["a0"].is_ready is True
            assert members["b0"].is_ready is False


@pytest.mark.long
@pytest.mark.parametrize(
    ("listened_on", "answer", "is_referee"),
    [
        (["10.0.0.1"], ["10.0.0.1", BRIDGE, *LINK_LOCAL], True),
        (["10.0.0.1", BRIDGE], ["10.0.0.1", BRIDGE, *LINK_LOCAL], True),
        (["10.0.0.2"], ["10.0.0.1", BRIDGE, *LINK_LOCAL], False),
        (["10.0.0.2", BRIDGE], ["10.0.0.1", BRIDGE, *LINK_LOCAL], False),
        (["fd00::2", BRIDGE], ["fd00::1", BRIDGE, *LINK_LOCAL], False),
        (["10.0.0.2"], [BRIDGE, *LINK_LOCAL], False),
        (["169.254.0.2"], ["169.254.0.2", BRIDGE], True),
        (["169.254.0.2"], ["169.254.0.1", "169.254.0.2"], False),
        (["127.0.0.2"], ["127.0.0.1", "127.0.0.2"], False),
    ],
)
async def test_a_name_with_many_addresses_makes_only_its_own_host_the_referee(
    nursery, autojump_clock, listened_on, answer, is_referee
):
    class Host(TransportWrapper):
        locator = None  # until the member has started, so that it does not search for others

        async def resolve(self, address):
            if address.host != "web-1":
                return [address]
            await trio.sleep(0.1)
            return [Address(host, address.port) for host in answer]

    transport = Host(MemoryNetwork().transport("me"))
    config = Config.lan(name="me", quorum=["web-1"], advertise=Address(listened_on[0], 7946))
    me = await nursery.start(serve_cluster, config, transport)
    local = {*listened_on, BRIDGE, "127.0.0.1"}
    transport.locator = SimpleNamespace(
        is_own=listened_on.__contains__, is_local=local.__contains__
    )
    await trio.sleep(2 * LEASE)
    assert me.is_ready == is_referee
