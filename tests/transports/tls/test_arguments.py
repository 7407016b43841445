"""What ``TLSTransport`` refuses, and which contexts it uses after a reload."""

import ssl

import pytest
import trio

from tests.transports.tls_helpers import at, named
from trio_gossip_transports import MemoryNetwork, TLSTransport

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def test_an_unknown_way_to_carry_packets_is_refused():
    with pytest.raises(ValueError, match="packets must be 'datagrams' or 'streams', not 'udp'"):
        TLSTransport(MemoryNetwork().transport("a"), *named("a"), packets="udp")


async def test_a_reload_replaces_both_contexts_or_neither(pair):
    pair.left.reload(*named("b"))
    pair.right.reload(*named("a"))
    for transport in (pair.left, pair.right):
        with pytest.raises(ValueError, match="client"):
            transport.reload(named("b")[0], ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        assert transport.statistics().reloads == 1
    ours, theirs = await pair.connect()
    assert (ours.peer_names, theirs.peer_names) == (("a",), ("b",))


async def test_packets_in_streams_are_refused_over_the_limit_and_after_closing(tls_group):
    ours = tls_group.member("a")
    ours.send_packet(bytes(ours.packet_limit), at("b"))
    with pytest.raises(ValueError, match="the limit is 1400"):
        ours.send_packet(bytes(ours.packet_limit + 1), at("b"))
    assert ours.receive_packets_nowait() == []
    await ours.aclose()
    with pytest.raises(trio.ClosedResourceError):
        ours.send_packet(b"x", at("b"))
    with pytest.raises(trio.ClosedResourceError):
        ours.receive_packets_nowait()
    with pytest.raises(trio.ClosedResourceError):
        await ours.accept_stream()
