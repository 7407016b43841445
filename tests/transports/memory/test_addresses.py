"""Hosts that gain, share and lose addresses, and firewalls between hosts."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.transports.memory.helpers import connect, drain, hangs, hosts
from trio_gossip._model.addresses import Address
from trio_gossip.transport import Refused
from trio_gossip_transports import MemoryNetwork

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def route(sender, host, *transports):
    """Send a packet to a host, and return who got it and from which host it came, or None."""
    sender.send_packet(b"x", Address(host, 7946))
    await trio.sleep(1)
    for transport in transports:
        for packet in transport.receive_packets_nowait():
            return transport, packet.source.host
    return None


async def test_the_newest_address_of_a_host_is_its_source_until_it_is_removed():
    network, a, b = hosts()
    network.add_address(a, "older")
    network.add_address("a", "newer")
    for host in ("a", "older", "newer"):
        assert await route(b, host, a) == (a, "b")
    for source in ("newer", "older"):
        assert await route(a, "b", b) == (b, source)
        network.remove_address(a.local_address, source)
        assert await route(b, source, a) is None
        assert b.refusals_nowait() == [Refused(Address(source, 7946))]
    assert await route(a, "b", b) == (b, "a")


async def test_streams_use_an_added_address_in_both_directions():
    network, a, b = hosts()
    network.add_address(a, "extra")
    await a.open_stream(b.local_address)
    assert (await b.accept_stream())[1].host == "extra"
    await b.open_stream(Address("extra", 7946))
    assert (await a.accept_stream())[1].host == "b"
    for link in ((a, b), (b, a)):
        network.cut(*link)
        assert await hangs(b.open_stream, Address("extra", 7946))
        network.heal()


async def test_a_shared_address_leads_each_owner_to_itself_and_others_to_the_first():
    network, a, b = hosts()
    c = network.transport("c")
    for owner in (b, a):
        network.add_address(owner, "bridge")
    assert await route(a, "bridge", a, b) == (a, "a")
    assert await route(b, "bridge", a, b) == (b, "b")
    assert await route(c, "bridge", a, b) == (b, "c")
    network.remove_address(b, "bridge")
    assert await route(c, "bridge", a, b) == (a, "c")
    assert await route(a, "c", c) == (c, "bridge")


async def test_taking_the_name_of_another_host_diverts_only_the_takers_own_traffic():
    network, a, b = hosts()
    c = network.transport("c")
    network.add_address(a, "b")
    assert await route(a, "b", a, b) == (a, "a")
    assert await route(c, "b", a, b) == (b, "c")


async def test_an_address_that_was_added_twice_outlasts_one_removal():
    network, a, b = hosts()
    for _ in range(2):
        network.add_address(a, "extra")
    assert await route(a, "b", b) == (b, "extra")
    network.remove_address(a, "extra")
    assert await route(b, "extra", a) == (a, "b")


@pytest.mark.parametrize("address", ["", "::1"])
def test_an_added_address_must_be_a_valid_host(address):
    with pytest.raises(ValueError, match="without a colon"):
        MemoryNetwork().add_address("a", address)


def test_the_extremes_of_ports_and_limits_are_accepted():
    network = MemoryNetwork(packet_limit=1, inbox_limit=1)
    for port in (1, 65_535):
        assert network.transport("a", port).local_address == Address("a", port)


async def test_a_firewall_for_datagrams_lets_streams_pass():
    network, a, b = hosts()
    network.set_faults(datagrams=False)
    network.set_faults(datagrams=None, latency=0.1)
    await connect(a, b)
    assert await route(a, "b", b) is None
    assert a.counted(["cut", "lost", "streams_opened"]) == [1, 0, 1]


async def test_a_firewall_for_streams_holds_only_new_dials_in_its_direction():
    network, a, b = hosts()
    ours, theirs = await connect(a, b)
    network.set_link(a, b, one_way=True, streams=False)
    await ours.send_all(b"open")
    assert await theirs.receive_some() == b"open"
    await connect(b, a)
    a.send_packet(b"datagram", b.local_address)
    assert await drain(b) == [b"datagram"]
    assert await hangs(a.open_stream, b.local_address)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(connect, a, b)
        await wait_all_tasks_blocked()
        network.set_link(a, b, one_way=True, streams=True)
    assert a.statistics().streams_opened == 2
