"""The sockets and lookups with which a member searches for its cluster."""

import errno
import os
import sys
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.kernel import needs_icmp_errors, needs_ipv6
from tests.transports.sockets.helpers import LOOPBACK, make_flaky, needs_linux, receive
from tests.transports.tls_helpers import named, over
from trio_gossip import Address, LocalProtocolError
from trio_gossip._model.locator import QUERY_PREFIX, ServiceRecord
from trio_gossip_transports import TLSTransport, open_socket_transport
from trio_gossip_transports._sockets import locator as locating
from trio_gossip_transports._sockets.bind import bind_both

QUERY = QUERY_PREFIX + b"who?"
IPV6 = pytest.param("::1", marks=needs_ipv6)
SECOND_ADDRESS = pytest.param("127.0.0.2", marks=needs_linux)

# -- queries ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("bound", "target", "source"),
    [
        ("0.0.0.0", LOOPBACK, LOOPBACK),
        pytest.param("127.0.0.2", LOOPBACK, "127.0.0.2", marks=needs_linux),
        pytest.param("::1", "::1", "::1", marks=needs_ipv6),
        pytest.param("::1", LOOPBACK, LOOPBACK, marks=needs_ipv6),
        pytest.param(LOOPBACK, "::1", "::1", marks=needs_ipv6),
    ],
)
async def test_a_query_comes_from_the_bound_address_if_it_has_the_family(bound, target, source):
    async with (
        await open_socket_transport(bound, 0) as ours,
        await open_socket_transport(target, 0) as theirs,
        trio.open_nursery() as nursery,
    ):
        theirs.locator.respond = lambda query, host: query + host.encode()
        nursery.start_soon(theirs.locator.serve)
        port = theirs.local_address.port
        with ours.locator.open_queries(target) as queries:
            queries.send(QUERY, port)
            assert await queries.receive() == (QUERY + source.encode(), port)
        nursery.cancel_scope.cancel()


async def test_a_query_is_a_packet_only_while_nobody_responds_to_queries(here):
    here.send_packet(QUERY, here.local_address)
    assert await receive(here) == [QUERY]
    here.locator.respond = lambda *_: None
    for data in (QUERY, b"gossip"):
        here.send_packet(data, here.local_address)
    assert await receive(here) == [b"gossip"]
    assert here.statistics().packets_received == 2


async def test_a_response_that_cannot_be_sent_loses_no_packet(here, there):
    here.locator.respond = lambda *_: b"me"
    make_flaky(here, "_udp", sendto=[errno.EPERM])
    for data in (QUERY, b"gossip"):
        there.send_packet(data, here.local_address)
    assert await receive(here) == [b"gossip"]


async def test_errors_of_the_query_socket_end_no_search(here):
    with here.locator.open_queries(LOOPBACK) as queries:
        make_flaky(queries, "_udp", sendto=[errno.EPERM], recvfrom=[errno.ECONNRESET])
        for data in (b"lost", b"second"):
            queries.send(data, here.local_address.port)
        [query] = await here.receive_packets()
        here.send_packet(query.data, query.source)
        assert await queries.receive() == (b"second", here.local_address.port)


@needs_icmp_errors
async def test_serving_discards_refusals_and_ends_when_the_transport_closes(here, there):
    await there.aclose()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(here.locator.serve)
        here.send_packet(b"anybody?", there.local_address)
        while not here.statistics().refusals:
            await trio.lowlevel.checkpoint()
        assert here.refusals_nowait() == []
        await here.aclose()


async def test_queries_are_marked_as_unread_if_packets_travel_in_streams(here, there):
    async with over(here, "a") as streams, TLSTransport(there, *named("b")) as datagrams:
        assert not streams.locator.is_read
        assert datagrams.locator.is_read


# -- ports ------------------------------------------------------------------------------


@pytest.mark.parametrize("host", [LOOPBACK, IPV6])
async def test_a_port_is_taken_only_by_a_server_that_has_both_protocols(host):
    async with await open_socket_transport(host, 0) as ours:
        for closed in (0, 1):
            udp, tcp = await bind_both(Address(host, 0))
            with udp, tcp:
                port = udp.getsockname()[1]
                assert ours.locator.is_taken(port)
                (udp, tcp)[closed].close()
                assert not ours.locator.is_taken(port)


@pytest.mark.parametrize("host", [LOOPBACK, SECOND_ADDRESS, IPV6])
async def test_a_second_port_listens_and_connects_on_the_bound_address(host):
    async def accept_until_closed(accept):
        with pytest.raises(trio.ClosedResourceError):
            await accept()

    async with await open_socket_transport(host, 0) as ours, trio.open_nursery() as nursery:
        async with await open_socket_transport(host, 0) as gone:
            address = gone.local_address
        assert ours.locator.own_host == host
        with ours.locator.listen(address.port) as accept:
            async with await ours.locator.connect(address), await accept() as accepted:
                assert accepted.socket.getpeername()[0] == host
            nursery.start_soon(accept_until_closed, accept)
            await wait_all_tasks_blocked()


def with_files(monkeypatch, files):
    """Make the locator read only these files."""

    def path_of(*parts):
        def read_bytes():
            if "/".join(parts) not in files:
                raise FileNotFoundError
            return files["/".join(parts)].encode("latin-1")

        return SimpleNamespace(read_bytes=read_bytes)

    monkeypatch.setattr(locating, "Path", path_of)


def udp_table(*rows):
    lines = [f"1: 0100007F:{port:04X} 00000000:0000 07 0:0 0:0 0 {user} 0 9" for port, user in rows]
    return "\n".join(["sl local_address rem_address st queues timer retrnsmt uid", *lines])


async def test_only_other_users_on_the_given_ports_are_reported(here, monkeypatch):
    us = os.geteuid()
    files = {
        "/proc/net/udp": udp_table((7946, us + 1), (7947, us), (9000, us + 1)) + "\ncut short",
        "/proc/net/udp6": udp_table((7948, us + 2)),
    }
    with_files(monkeypatch, files)
    assert here.locator.find_other_users(range(7946, 7950)) == {
        7946: f"{us + 1}",
        7948: f"{us + 2}",
    }
    files.clear()
    assert here.locator.find_other_users([7946]) == {}


# -- SRV records ------------------------------------------------------------------------


@pytest.fixture
def dns(monkeypatch):
    """Provide dnspython, without the loading of all its record types, which is slow."""
    import dns.rdata
    import dns.resolver

    monkeypatch.setattr(dns.rdata, "load_all_types", lambda: None)
    with_files(monkeypatch, {})
    return dns


def resolving_with(monkeypatch, dns, resolve):
    resolver = SimpleNamespace(resolve=resolve)
    monkeypatch.setattr(dns.resolver, "Resolver", lambda: resolver)


async def test_srv_records_keep_their_priority_weight_and_port(here, dns, monkeypatch):
    def resolve(name, kind, *, search, lifetime):
        assert (name, kind, search, lifetime) == ("_gossip", "SRV", True, locating.SRV_SECONDS)
        return [dns.rdata.from_text("IN", "SRV", text) for text in ("1 2 3 a.shop.", "4 5 6 b.")]

    resolving_with(monkeypatch, dns, resolve)
    assert await here.locator.service_resolver()("_gossip") == [
        ServiceRecord(1, 2, Address("a.shop", 3)),
        ServiceRecord(4, 5, Address("b", 6)),
    ]


async def test_a_name_without_records_differs_from_a_failed_lookup(here, dns, monkeypatch):
    errors = [dns.resolver.NXDOMAIN(), dns.resolver.NoAnswer(), dns.exception.Timeout()]

    def resolve(*_, **__):
        raise errors.pop(0)

    resolving_with(monkeypatch, dns, resolve)
    look_up = here.locator.service_resolver()
    assert await look_up("unknown") == await look_up("empty") == []
    with pytest.raises(OSError, match="timed out") as caught:
        await look_up("slow")
    assert caught.value.errno == errno.EAGAIN


async def test_only_invalid_name_servers_are_left_out_of_the_configuration(here, dns, monkeypatch):
    seen = []

    class Resolver(dns.resolver.Resolver):
        def __init__(self, *, configure=True):
            if configure:
                raise ValueError("a name server is not an IP address")
            super().__init__(configure=False)

        def resolve(self, *_, **__):
            seen.append((self.nameservers, [name.to_text() for name in self.search]))
            return []

    lines = ["# caf\xe9", "nameserver a-name", "nameserver", "", "nameserver ::1", "search shop"]
    with_files(monkeypatch, {"/etc/resolv.conf": "\n".join(lines)})
    monkeypatch.setattr(dns.resolver, "Resolver", Resolver)
    await here.locator.service_resolver()("_gossip")
    assert seen == [(["::1"], ["shop."])]


async def test_without_dnspython_the_error_names_the_extra(here, monkeypatch):
    monkeypatch.setitem(sys.modules, "dns.exception", None)
    with pytest.raises(LocalProtocolError, match="install the 'dns' extra"):
        here.locator.service_resolver()
