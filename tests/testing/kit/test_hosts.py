"""Shared hosts, and the faults of addresses, names and disks, on trio and on asyncio."""

import asyncio
import socket
from functools import partial

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import open_member
from trio_gossip._model.addresses import Address
from trio_gossip.testing import AsyncioNetwork, GossipNetwork
from trio_gossip_transports import Key, Keyring


@pytest.fixture(params=[GossipNetwork, AsyncioNetwork])
def network(request):
    return request.param()


def sleep(seconds):
    return (trio if trio.lowlevel.in_trio_task() else asyncio).sleep(seconds)


def workers(network, host, *names, **options):
    async def main(_):
        async with open_member(cluster="shop", **options):
            await sleep(1e6)

    return network.programs(main, *names, host=host)


@pytest.mark.long
def test_the_workers_of_a_host_share_its_ports_its_store_and_its_faults(network):
    async def test():
        async with workers(network, "web", "a", "b", store="gossip.db") as (a, b):
            network.isolate("a")
            network.lossy(1.0)
            await network.wait_agreed()
            assert {str(each.address) for each in a.members()} == {"web:7946", "web:17946"}
            assert network.cluster_of(b.local.address) is b
            a.shared.set("key", b"value")
            await sleep(1)
        async with workers(network, "web", "c", store="gossip.db") as (c,):
            assert c.shared.get("key") == b"value"

    network.run(test)


@pytest.mark.long
def test_keys_apply_on_a_shared_host_and_their_file_is_never_written(network, tmp_path):
    Keyring([Key(bytes(32))]).save(path := tmp_path / "cluster.keys")
    before = path.read_text()

    async def test():
        async with (
            workers(network, "one", "a", keyring=path) as (a,),
            workers(network, "two", "b", keyring=Keyring([Key(b"x" * 32)]), join=["one"]) as (b,),
        ):
            await a.keys.install(Key.generate())
            assert (b.is_ready, b.trouble()[0]) == (False, "refused")

    network.run(test)
    assert path.read_text() == before


@pytest.mark.long
def test_a_firewall_opens_while_a_worker_starts(network):
    async def test():
        async with workers(network, "one", "a"):
            network.add_host("two")
            network.firewall(source="two").end_after(6)
            async with workers(network, "two", "b", join=["one"]) as (b,):
                assert b.is_ready
                assert len(b.members()) == 2
                assert 6 < network.now < 8

    network.run(test)


@pytest.mark.parametrize("reachable", [True, False])
async def test_a_second_interface_is_advertised_first_and_may_be_unreachable(
    gossip_network, reachable
):
    network = gossip_network
    network.add_host("one")
    network.second_interface("one", "203.0.113.1", reachable=reachable)
    async with workers(network, "one", "a") as (a,), network.transport("two") as other:
        assert a.local.address == ("203.0.113.1", 7946)
        await other.open_stream(Address("one", 7946))
        with trio.move_on_after(5) as waiting:
            await other.open_stream(a.local.address)
        assert waiting.cancelled_caught is not reachable


async def test_a_virtual_address_leads_to_each_of_its_hosts(gossip_network):
    one, two = map(gossip_network.transport, ("one", "two"))
    with gossip_network.virtual_address("service", "one", "two"):
        for _ in range(20):
            one.send_packet(b"x", Address("service", 7946))
    one.send_packet(b"x", Address("service", 7946))
    await trio.sleep(1)
    counts = [len(each.receive_packets_nowait()) for each in (one, two)]
    assert sum(counts) == 20
    assert min(counts) > 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("temporary", "code"), [(True, socket.EAI_AGAIN), (False, socket.EAI_NONAME)]
)
async def test_a_name_fails_to_resolve_on_one_host_for_a_while(gossip_network, temporary, code):
    async with gossip_network.clusters("a", "b") as members:
        gossip_network.set_name("web", "a", "b")
        resolve_on_a, resolve_on_b = (
            partial(driver_of(each).transport.resolve, Address("web", 1)) for each in members
        )
        with gossip_network.unresolvable("web", temporary=temporary, source="a"):
            with pytest.raises(socket.gaierror) as caught:
                await resolve_on_a()
            assert await resolve_on_b() == [("a", 1), ("b", 1)]
        assert (caught.value.errno, len(await resolve_on_a())) == (code, 2)


@pytest.mark.long
async def test_a_locked_store_is_reported_until_the_fault_ends(gossip_network):
    async with gossip_network.cluster("a", store="gossip.db") as a:
        with gossip_network.lock_store("a"):
            await trio.sleep(5)
            assert "locked" in a.trouble()[1]
        a.shared.set("key", b"value")
        await trio.sleep(2)
        assert a.trouble() is None


async def test_an_address_of_another_host_cannot_be_bound(gossip_network):
    with pytest.raises(OSError, match="not an address of the host one"):
        async with workers(gossip_network, "one", "a", bind="10.0.0.9"):
            pass


@pytest.mark.parametrize(
    ("act", "text"),
    [
        (lambda network: network.add_host("a:1"), "a host name must be"),
        (lambda network: network.virtual_address("service"), "at least one host"),
        (lambda network: network.second_interface("typo", "x"), "unknown host 'typo'"),
        (lambda network: network.set_name("web", ["a"]), "a host name must be"),
        (lambda network: network.set_name("web", delay=-1), "delay must be"),
        (lambda network: network.lock_store("a").end_after(-1), "seconds must be"),
    ],
)
def test_a_mistake_gives_a_clear_error(act, text):
    network = GossipNetwork()
    network.add_host("a")
    with pytest.raises(ValueError, match=text):
        act(network)
