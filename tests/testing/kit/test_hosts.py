"""Shared hosts, and the faults of addresses, names and disks, on trio and on asyncio."""

import asyncio
import socket
from functools import partial

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import JoinError, open_member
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


def movable(network, *hosts):
    """Return a transport on each of some hosts that can change their addresses."""
    for host in hosts:
        network._share(host)
    return [network.transport(host) for host in hosts]


@pytest.mark.parametrize(
    ("moves", "owners"),
    [
        ("one>x", {"x": "one", "two": "two"}),
        ("one>x one>y", {"y": "one", "two": "two"}),
        ("one>x one>one", {"one": "one", "two": "two"}),
        ("one>two two>one", {"one": "two", "two": "one"}),
        ("one>two one>x", {"x": "one", "two": "two"}),
    ],
)
async def test_a_previous_address_leads_nowhere_or_to_its_new_owner(gossip_network, moves, owners):
    one, two, sender = movable(gossip_network, "one", "two", "sender")
    for move in moves.split():
        gossip_network.change_address(*move.split(">"))
    for address in {"one", "two", *moves.replace(">", " ").split()}:
        sender.send_packet(address.encode(), Address(address, 7946))
    await trio.sleep(1)
    hosts = {"one": one, "two": two}
    received = [(data, name) for name in hosts for data, _ in hosts[name].receive_packets_nowait()]
    assert {data.decode(): name for data, name in received} == owners
    assert sender.refusals_nowait() == []


@pytest.mark.parametrize("mover", ["one", "two"])
async def test_a_new_address_silences_the_open_connections(gossip_network, mover):
    one, two = movable(gossip_network, "one", "two")
    ends = await one.open_stream(two.local_address), (await two.accept_stream())[0]
    gossip_network.change_address(mover, "new")
    gossip_network.heal()
    for end in ends:
        await end.send_all(b"x")
    for end in ends:
        with trio.move_on_after(60) as waiting:
            await end.receive_some()
        assert waiting.cancelled_caught
        end.watch(10)
        with pytest.raises(trio.BrokenResourceError, match="keepalive"):
            await end.receive_some()


@pytest.mark.parametrize(("dialled", "address"), [("127.0.0.1", "new"), ("one", "one")])
async def test_loopback_and_a_renewed_lease_keep_their_connections(
    gossip_network, dialled, address
):
    (one,) = movable(gossip_network, "one")
    stream = await one.open_stream(Address(dialled, 7946))
    gossip_network.change_address("one", address)
    await stream.send_all(b"x")
    assert await (await one.accept_stream())[0].receive_some() == b"x"


@pytest.mark.parametrize("mover", ["one", "two"])
async def test_a_dial_does_not_outlast_the_address_of_either_end(gossip_network, nursery, mover):
    one, two = movable(gossip_network, "one", "two")
    with gossip_network.isolate("one"):
        nursery.start_soon(one.open_stream, two.local_address)
        await trio.sleep(1)
        gossip_network.change_address(mover, "new")
    await trio.sleep(60)
    assert one.statistics().streams_opened == 0


async def test_a_socket_that_is_bound_to_a_lost_address_sends_nothing(gossip_network):
    one, two = movable(gossip_network, "one", "two")
    gossip_network._routes.bound[one.local_address] = "one"
    gossip_network.change_address("one", "new")
    one.send_packet(b"x", two.local_address)
    await trio.sleep(1)
    assert two.receive_packets_nowait() == []


async def test_a_virtual_address_follows_its_host(gossip_network):
    one, two = movable(gossip_network, "one", "two")
    gossip_network.virtual_address("service", "one")
    gossip_network.change_address("one", "new")
    two.send_packet(b"x", Address("service", 7946))
    assert await one.receive_packets() == [(b"x", two.local_address)]


@pytest.mark.long
def test_a_worker_advertises_the_new_address_of_its_host(network):
    async def test():
        network.add_host("one")
        network.change_address("one", "10.0.0.1")
        async with (
            workers(network, "one", "a") as (a,),
            workers(network, "two", "b", join="10.0.0.1") as (b,),
        ):
            network.change_address(a, "10.0.0.2")
            await sleep(10)
            await network.wait_agreed()
            assert {str(each.address) for each in b.members()} == {"10.0.0.2:7946", "two:7946"}

    network.run(test)


async def test_a_member_without_a_host_keeps_its_address(gossip_network):
    async with gossip_network.cluster("a"):
        with pytest.raises(ValueError, match="start its processes with host="):
            gossip_network.change_address("a", "new")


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


@pytest.mark.long
def test_an_unplugged_host_can_tell_until_its_last_fault_ends(network):
    async def test():
        network.set_name("db", "other")
        async with workers(network, "web", "a") as (a,), workers(network, "other", "b"):
            wire = network._processes["a"].wire
            network.isolate("web")
            assert wire.has_route(["other"])
            network.heal()

            with network.unplug("web"):
                network.unplug("a")
            assert not wire.has_route(["other"])
            assert network._links.is_cut("other", "web")
            with pytest.raises(OSError, match="no IPv4 network"), wire.open_broadcasts() as lan:
                lan.send(b"query")
            with pytest.raises(JoinError) as caught:
                await a.join(["db"])
            assert "Temporary failure" in str(caught.value.exceptions[0])

            network.heal()
            assert wire.has_route(["other"])
            await a.join(["db"])

    network.run(test)
