"""Tests of datagrams on real sockets: sizes, system errors, IPv4 and IPv6, and counters."""

import errno
import socket
from contextlib import closing

import attrs
import pytest
import trio
import trio.testing

from tests.kernel import needs_ipv6
from tests.transports.sockets.helpers import LOOPBACK, connect, make_flaky, receive
from trio_gossip._model.addresses import Address
from trio_gossip_transports import open_socket_transport
from trio_gossip_transports._sockets import addresses


async def test_a_packet_over_the_limit_of_the_receiver_still_arrives_whole(here):
    """A peer may have a larger limit, and its packets must not be silently truncated."""
    async with await open_socket_transport(LOOPBACK, 0, packet_limit=65_507) as peer:
        data = bytes(range(256)) * 255 + bytes(227)
        assert len(data) == peer.packet_limit
        peer.send_packet(data, here.local_address)
        assert await receive(here) == [data]


async def test_the_counters_add_up_and_stay_after_closing(here, there):
    for size in range(10):
        here.send_packet(bytes(size), there.local_address)
    assert await receive(there, 10) == [bytes(size) for size in range(10)]
    for stream in await connect(here, there):
        await stream.aclose()
    await here.aclose()
    for poll in (here.receive_packets_nowait, here.refusals_nowait):
        with pytest.raises(trio.ClosedResourceError):
            poll()
    sent, received = here.statistics(), there.statistics()
    assert (sent.packets_sent, sent.bytes_sent, sent.streams_opened) == (10, 45, 1)
    assert (received.packets_received, received.bytes_received) == (10, 45)
    assert received.streams_accepted == 1
    with pytest.raises(attrs.exceptions.FrozenInstanceError):
        sent.packets_sent = 0
    with pytest.raises(TypeError):
        sent.packets_dropped["EAGAIN"] = 1


async def test_pending_packets_are_not_returned_after_closing(here):
    """A receiver that wakes after the close must not read: the descriptor may have been reused."""
    async with trio.open_nursery() as nursery:

        @nursery.start_soon
        async def _():
            with pytest.raises(trio.ClosedResourceError):
                await here.receive_packets()

        await trio.testing.wait_all_tasks_blocked()
        here.send_packet(b"x", here.local_address)
        await here.aclose()


# -- system errors ---------------------------------------------------------------------

DEFERRED_ICMP = ["ECONNREFUSED", "EMSGSIZE", "ENETUNREACH", "EHOSTUNREACH", "EACCES"]
"""Errors that may be an ICMP response to an earlier packet, and must not drop the next packet."""


@pytest.mark.parametrize(
    ("name", "times"),
    [(name, 1) for name in ("EAGAIN", "ENOBUFS", "EPERM")] + [(name, 2) for name in DEFERRED_ICMP],
)
async def test_a_send_error_counts_as_a_drop_only_if_it_concerns_that_packet(here, name, times):
    for failures in range(1, times + 1):
        make_flaky(here, "_udp", sendto=[getattr(errno, name)] * failures)
        here.send_packet(b"first", here.local_address)
        here.send_packet(b"second", here.local_address)
        arrived = [b"first", b"second"] if failures < times else [b"second"]
        assert await receive(here, len(arrived)) == arrived
    assert here.statistics().packets_dropped == {name: 1}
    assert here.statistics().packets_sent == 2 * times - 1


async def test_transient_errors_of_receiving_are_absorbed_in_bounded_steps_and_counted(here):
    here.send_packet(b"x", here.local_address)
    make_flaky(here, "_udp", recvfrom=[errno.EHOSTUNREACH, errno.ENOBUFS] * 100)
    assert here.receive_packets_nowait() == []
    assert here.statistics().receive_errors == {"EHOSTUNREACH": 16, "ENOBUFS": 16}
    assert await receive(here) == [b"x"]


async def test_a_fatal_socket_error_propagates(here):
    here.send_packet(b"x", here.local_address)
    make_flaky(here, "_udp", recvfrom=[errno.ENOTSOCK])
    with pytest.raises(OSError, match="made up"):
        await here.receive_packets()


async def test_a_spurious_wakeup_does_not_return_an_empty_batch(here, monkeypatch):
    """The kernel can wake a reader for a packet that it then drops for a bad checksum."""
    real = trio.lowlevel.wait_readable
    wakes = 0

    async def wake_spuriously(sock):
        nonlocal wakes
        wakes += 1
        await trio.lowlevel.checkpoint()
        if wakes > 3:
            await real(sock)

    monkeypatch.setattr(trio.lowlevel, "wait_readable", wake_spuriously)
    async with trio.open_nursery() as nursery:

        @nursery.start_soon
        async def _():
            assert [packet.data for packet in await here.receive_packets()] == [b"x"]

        await trio.testing.wait_all_tasks_blocked()
        here.send_packet(b"x", here.local_address)
    assert wakes == 4


# -- addresses --------------------------------------------------------------------------


async def test_packets_to_invalid_addresses_are_counted_drops_without_a_dns_lookup(
    here, monkeypatch
):
    def fail(*_, **__):
        raise AssertionError("sending must not do a DNS lookup, which would block the process")

    monkeypatch.setattr(socket, "getaddrinfo", fail)
    for host, port in (("a-name.example", 7946), (LOOPBACK, 0), ("::1", 7946)):
        here.send_packet(b"x", Address(host, port))
    assert here.statistics().packets_dropped == {"EADDRNOTAVAIL": 2, "EAFNOSUPPORT": 1}


async def test_the_caches_of_addresses_are_bounded(here, monkeypatch):
    monkeypatch.setattr(addresses, "_CACHED_ADDRESSES_MAX", 10)
    for port in range(50_000, 50_035):
        here.send_packet(b"x", Address(LOOPBACK, port))
        with closing(socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as peer:
            peer.sendto(b"x", here.local_address)
    assert len(await receive(here, 35)) == 35
    assert len(here._addresses.targets) <= 10
    assert len(here._addresses.sources) <= 10


@needs_ipv6
async def test_a_dual_stack_socket_accepts_ipv4_and_reports_unmapped_sources(here):
    async with (
        await open_socket_transport("::", 0) as both,
        await open_socket_transport("0:0:0:0:0:0:0:1", 0) as new,
    ):
        assert both.local_address.host == "::"
        assert new.local_address.host == "::1"
        for peer in (here, new):
            target = Address(peer.local_address.host, both.local_address.port)
            peer.send_packet(b"ping", target)
            with trio.fail_after(5):
                [ping] = await both.receive_packets()
                assert ping.source == peer.local_address
                both.send_packet(b"ack", ping.source)
                [ack] = await peer.receive_packets()
                assert ack.source == target
                ours = await peer.open_stream(target)
                theirs, source = await both.accept_stream()
                assert source.host == peer.local_address.host
                for stream in (ours, theirs, *await connect(both, peer)):
                    await stream.aclose()


@needs_ipv6
async def test_ipv4_mapped_targets_work_and_ipv6_only_sockets_drop_ipv4_packets(here, caplog):
    here.send_packet(b"x", Address(f"::ffff:{LOOPBACK}", here.local_address.port))
    assert await receive(here) == [b"x"]
    async with await open_socket_transport("::1", 0) as new:
        for _ in range(2):
            new.send_packet(b"x", here.local_address)
        assert new.statistics().packets_dropped == {"EAFNOSUPPORT": 2}
    assert "this member is bound to IPv6 only; bind it to [::]" in caplog.text
    assert len(caplog.records) == 1


@needs_ipv6
async def test_a_link_local_address_keeps_its_interface_when_it_is_resolved(here):
    number, name = socket.if_nameindex()[0]
    [found] = await here.resolve(Address(f"fe80::1%{name}", 7))
    assert found in (Address(f"fe80::1%{name}", 7), Address(f"fe80::1%{number}", 7))


@needs_ipv6
async def test_a_packet_with_an_invalid_scope_id_is_a_counted_drop():
    async with await open_socket_transport("::1", 0) as transport:
        for scope in ("no-such-if", "a\0b", "\ud800", "9" * 5000, str(2**32)):
            transport.send_packet(b"x", Address(f"fe80::1%{scope}", 7946))
        assert transport.statistics().packets_dropped == {"EADDRNOTAVAIL": 5}


def _link_local():
    for index, _ in socket.if_nameindex():
        try:
            with closing(socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)) as sock:
                sock.connect(("fe80::1", 9, 0, index))
                host, _, _, scope = sock.getsockname()
        except OSError:
            continue
        if host.startswith("fe80:"):
            return f"{host.partition('%')[0]}%{scope}"
    return None


async def test_a_link_local_source_keeps_its_interface():
    host = _link_local()
    if host is None:
        pytest.skip("no interface has a link-local address")
    plain, _, number = host.partition("%")
    async with await open_socket_transport(host, 0) as transport:
        assert transport.local_address.host == host
        for spelling in (host, f"{plain}%{socket.if_indextoname(int(number))}"):
            transport.send_packet(b"x", Address(spelling, transport.local_address.port))
            with trio.fail_after(5):
                [packet] = await transport.receive_packets()
            assert packet.source == transport.local_address
        stream = await transport.open_stream(transport.local_address)
        accepted, source = await transport.accept_stream()
        assert source.host == host
        await stream.aclose()
        await accepted.aclose()
