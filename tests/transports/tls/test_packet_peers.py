"""Tests of packets over TLS with peers that are slow, silent, numerous, gone or malformed."""

import ctypes
import socket
import struct
from contextlib import suppress

import pytest
import trio
import trio.testing
from hypothesis import given
from hypothesis import strategies as st

from tests.transports.sockets.helpers import LOOPBACK, needs_linux
from tests.transports.tls_helpers import (
    OTHER_CA,
    at,
    connection,
    contexts,
    hello,
    over,
    pool,
    received,
    received_payloads,
)
from trio_gossip.transport import Packet
from trio_gossip_transports import TLSTransport, open_socket_transport
from trio_gossip_transports._tls.packets import inbox as inbox
from trio_gossip_transports._tls.packets import link as link
from trio_gossip_transports._tls.packets import pool as packets
from trio_gossip_transports._tls.packets import table as table
from trio_gossip_transports._tls.packets.link import FrameReader, frame

in_virtual_time = pytest.mark.usefixtures("autojump_clock")


@pytest.mark.long
@given(st.lists(st.binary(max_size=300)), st.lists(st.integers(1, 700)), st.binary(max_size=1))
def test_frames_round_trip_in_any_chunking(sent, cuts, rest):
    reader = FrameReader()
    data = b"".join(map(frame, sent)) + rest
    got = []
    for size in [*cuts, len(data) or 1]:
        got += reader.feed_untrusted(data[:size])
        data = data[size:]
    assert got + reader.feed_untrusted(data) == sent


async def closed(stream):
    """Wait until the peer has closed the stream."""
    with trio.fail_after(200), suppress(trio.BrokenResourceError):
        while await stream.receive_some(10_000):
            pass


@pytest.mark.long
@in_virtual_time
async def test_a_connection_without_a_valid_hello_is_closed(tls_group):
    b = tls_group.member("b")
    began = trio.current_time()
    for number, first in enumerate((b"", b"\x00", frame(b"\x02\x01\x00"), frame(b"\x01\x00"))):
        stream = await connection(tls_group, "b", f"peer-{number}")
        await stream.send_all(first)
        await closed(stream)
    assert trio.current_time() - began < 2 * packets.HELLO_SECONDS + 1
    stream = await connection(tls_group, "b", "gone")
    await stream.send_all(b"\x00")
    stream._secured.transport_stream.close_now(is_reset=True)
    await trio.sleep(1)
    assert pool(b).closed == {"no_hello": 5}
    assert pool(b).links == 0
    assert b.receive_packets_nowait() == []


@pytest.mark.long
@in_virtual_time
async def test_a_reload_drops_a_connection_that_has_not_sent_its_hello(tls_group):
    async with TLSTransport(
        tls_group.network.transport("b"), *contexts("b"), packets="streams"
    ) as b:
        stream = await connection(tls_group, "b", "z")
        await trio.sleep(1)
        b.reload(*contexts("b", ca=OTHER_CA, trusts=OTHER_CA))
        with suppress(trio.BrokenResourceError):
            await stream.send_all(hello() + frame(b"still here"))
        await trio.sleep(1)
        assert b.receive_packets_nowait() == []


@pytest.mark.long
@in_virtual_time
async def test_trickling_bytes_does_not_extend_the_idle_timeout(tls_group):
    b = tls_group.member("b")
    stream = await connection(tls_group, "b", "drip")
    await stream.send_all(hello() + b"\xff\xff")
    began = trio.current_time()
    with suppress(trio.BrokenResourceError):
        while True:
            await trio.sleep(1)
            await stream.send_all(b"x")
    assert trio.current_time() - began < packets.IDLE_SECONDS + packets.GRACE_SECONDS + 3
    assert pool(b).closed == {"idle": 1}


@pytest.mark.long
@in_virtual_time
async def test_a_peer_that_does_not_read_blocks_no_other_and_is_disconnected(tls_group):
    b, c = tls_group.member("b"), tls_group.member("c")
    stream = await connection(tls_group, "b", "slow")
    await stream.send_all(hello() + frame(b"here"))
    assert await received(b) == [Packet(b"here", at("slow"))]
    began = trio.current_time()
    while not pool(b).closed:
        for _ in range(50):
            b.send_packet(bytes(1400), at("slow"), "slow")
        b.send_packet(b"quick", at("c"), "c")
        assert await received_payloads(c) == [b"quick"]
        await trio.sleep(0.1)
    assert trio.current_time() - began < link.WRITE_SECONDS + 2
    assert pool(b).closed == {"stalled": 1}
    assert pool(b).dropped["queue_full"] > 100


@pytest.mark.long
@in_virtual_time
async def test_unread_packets_are_bounded_and_none_is_lost(tls_group):
    b = tls_group.member("b")
    stream = await connection(tls_group, "b", "a")
    count = 3 * inbox.INBOX_PACKETS_MAX
    await stream.send_all(hello() + b"".join(frame(b"%d" % n) for n in range(count)))
    await trio.sleep(1)
    assert pool(b).inbox == inbox.INBOX_PACKETS_MAX
    assert await received_payloads(b, count) == [b"%d" % n for n in range(count)]


# -- too many connections --------------------------------------------------------------


@pytest.mark.long
@in_virtual_time
async def test_the_per_host_connection_limit_evicts_only_from_that_host(tls_group, monkeypatch):
    monkeypatch.setattr(table, "ACCEPTED_PER_HOST_MAX", 2)
    b, other, guest = (tls_group.member(name) for name in ("b", "other", "guest"))
    other.send_packet(b"x", at("b"), "b")
    assert await received(b)
    streams = []
    for port in range(1, 5):
        streams.append(await guest._dial_for_packets(at("b"), "b"))
        await streams[-1].send_all(hello(port) + frame(b"x"))
        assert await received(b)
        await trio.sleep(1)
    for stream in streams[:2]:
        await closed(stream)
    assert pool(b).links == 3
    assert pool(b).closed == {"evicted": 2}
    b.send_packet(b"still", at("other"), "other")
    assert await received(other)


@pytest.mark.long
@in_virtual_time
@pytest.mark.parametrize(("limit", "is_guest"), [("ACCEPTED_MAX", True), ("LINKS_MAX", False)])
async def test_the_total_connection_limit_evicts_the_least_recently_used(
    tls_group, monkeypatch, limit, is_guest
):
    monkeypatch.setattr(table, limit, 2)
    b = tls_group.member("b")
    others = {name: tls_group.member(name) for name in "wxy"}
    for name in "wxwy":
        source, target = (others[name], b) if is_guest else (b, others[name])
        source.send_packet(b"x", target.local_address, target.local_address.host)
        assert await received(target)
        await trio.sleep(1)
    assert set(b._pool._links._at) == {at("w"), at("y")}
    assert pool(b).closed == {"evicted": 1}
    assert pool(others["x"]).closed in ({"ended": 1}, {"broken": 1})


# -- shutdown and internal errors ------------------------------------------------------


@pytest.mark.long
@in_virtual_time
async def test_closing_ends_all_open_and_pending_connections(tls_group):
    a, b = tls_group.member("a"), tls_group.member("b")
    a.send_packet(b"x", at("b"), "b")
    assert await received(b)
    silent = await connection(tls_group, "b", "silent")
    b.send_packet(b"x", at("nobody"), "nobody")
    tls_group.network.cut("b", "far")
    b.send_packet(b"x", at("far"), "far")
    await trio.sleep(1)
    with trio.CancelScope() as scope:
        scope.cancel()
        await b.aclose()
    await closed(silent)
    await trio.sleep(1)
    assert sum(pool(a).closed.values()) == 1
    assert b._pool._links._at == {}
    assert pool(b).links == 0
    for call in (b.receive_packets_nowait, lambda: b.send_packet(b"x", at("a"), "a")):
        with pytest.raises(trio.ClosedResourceError):
            call()


@in_virtual_time
async def test_a_transport_can_be_closed_before_its_tasks_start(tls_group):
    a = tls_group.member("a")
    a.send_packet(b"x", at("b"), "b")
    await a.aclose()


@pytest.mark.long
@in_virtual_time
@pytest.mark.parametrize("step", ["_dial", "_transfer"])
async def test_an_unexpected_exception_ends_only_the_affected_connection(tls_group, caplog, step):
    a, b = tls_group.member("a"), tls_group.member("b")
    real = getattr(a._pool, step)

    async def broken(*arguments):
        setattr(a._pool, step, real)
        if step == "_transfer":
            await trio.aclose_forcefully(arguments[1])
        raise ZeroDivisionError

    setattr(a._pool, step, broken)
    a.send_packet(b"x", at("b"), "b")
    await trio.sleep(packets.BACKOFF_SECONDS + 0.1)
    assert "ZeroDivisionError" in caplog.text
    assert pool(a).links == (step == "_dial")  # the dial is not retried immediately
    a.send_packet(b"y", at("b"), "b")
    assert await received_payloads(b) == [b"y"]


# -- silent path failures --------------------------------------------------------------


@pytest.mark.long
@in_virtual_time
async def test_a_connection_to_a_cut_off_member_is_closed_as_stalled(tls_group):
    """The member's host is cut off, so sent data accumulates until the buffers are full."""
    a, b = tls_group.member("a"), tls_group.member("b")
    a.send_packet(b"x", at("b"), "b")
    assert await received(b)
    tls_group.network.cut("a", "b")
    with trio.fail_after(120):
        while not pool(a).closed:
            a.send_packet(bytes(1400), at("b"), "b")
            await trio.sleep(0.05)
    assert pool(a).closed == {"stalled": 1}


ATTACH_FILTER = 26
"""Linux's ``SO_ATTACH_FILTER``."""


def drop_inbound(stream):
    """Make the kernel drop all inbound data for a socket, to simulate a network cut."""
    program = ctypes.create_string_buffer(struct.pack("=HBBI", 0x06, 0, 0, 0))  # return 0 bytes
    stream.setsockopt(
        socket.SOL_SOCKET, ATTACH_FILTER, struct.pack("@HP", 1, ctypes.addressof(program))
    )


@pytest.fixture
def _tcp_filters():
    """Skip the test if the kernel does not let this user filter a TCP socket."""
    with socket.socket() as trial:
        try:
            drop_inbound(trial)
        except PermissionError:
            pytest.skip("needs root on this kernel, to attach a filter to a TCP socket")


@pytest.mark.long
@needs_linux
@pytest.mark.usefixtures("_tcp_filters")
async def test_a_blackholed_connection_is_soon_replaced(monkeypatch):
    """The kernel buffers megabytes and retransmits them with backoff for 15 minutes.

    Without a new connection, packets would resume 30 s after a 30 s cut and arrive a minute late.
    """
    monkeypatch.setattr(packets, "WRITE_SECONDS", 0.3)
    inner, other = [await open_socket_transport(LOOPBACK, 0) for _ in range(2)]
    streams = []
    dial = inner.open_stream

    async def remembered(*arguments):
        streams.append(await dial(*arguments))
        return streams[-1]

    monkeypatch.setattr(inner, "open_stream", remembered)
    async with over(inner, "a") as a, over(other, "b") as b:
        a.send_packet(b"before", b.local_address, "b")
        await received(b)
        drop_inbound(streams[0])
        a.send_packet(b"lost", b.local_address, "b")
        with trio.fail_after(5):
            while pool(a).opened < 2:
                await trio.sleep(0.05)
                a.send_packet(b"after", b.local_address, "b")
        assert pool(a).closed == {"broken": 1}
        while b"after" not in await received_payloads(b):
            pass
