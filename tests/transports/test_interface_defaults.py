"""What a transport gets from ``Transport`` if it implements only the abstract methods."""

import errno
import socket
from unittest.mock import sentinel

import pytest
import trio

from trio_gossip import Address, Transport, TransportWrapper
from trio_gossip import transport as interface

HERE = Address("here", 7000)
NAME = Address("name", 7001)


class Minimal(Transport):
    local_address = HERE
    packet_limit = 100
    send_packet = receive_packets = accept_stream = aclose = None

    async def open_stream(self, address, peer_name=None):
        await trio.lowlevel.checkpoint()
        return address, peer_name


class Multihomed(Minimal):
    advertise_address = Address("public", 7000)
    keyring = sentinel.keyring
    locator = sentinel.locator
    is_protected = True

    def address_for(self, peers, *, keep):
        return peers, keep


def test_the_defaults_claim_no_optional_feature():
    ours = Minimal()
    assert ours.advertise_address == HERE
    assert (ours.keyring, ours.locator, ours.statistics()) == (None, None, None)
    assert ours.is_protected is False
    assert ours.receive_packets_nowait() == ours.refusals_nowait() == []


def test_by_default_every_peer_is_told_the_advertised_address():
    assert Transport.address_for(Multihomed(), [NAME], keep=False) == Multihomed.advertise_address


async def test_a_wrapper_passes_on_the_addresses_features_and_names_of_its_inner_transport():
    ours = TransportWrapper(Multihomed())
    for name in ("local_address", "advertise_address", "keyring", "locator", "is_protected"):
        assert getattr(ours, name) == getattr(Multihomed, name)
    assert not TransportWrapper(Minimal()).is_protected
    for keep in (False, True):
        assert ours.address_for([NAME], keep=keep) == ([NAME], keep)
    assert await ours.open_stream(NAME, "peer") == (NAME, "peer")


async def test_a_name_resolves_to_its_distinct_addresses_in_order_and_with_scopes(monkeypatch):
    async def getaddrinfo(host, port):
        assert (host, port) == NAME
        found = [
            ("fd00::1", port, 9, 0),
            ("10.0.0.1", port),
            ("::ffff:10.0.0.1", port, 0, 0),
            ("fe80::1", port, 0, 3),
            ("fe80::1%eth0", port, 0, 3),
        ]
        return [(0, socket.SOCK_STREAM, 0, "", raw) for raw in found]

    monkeypatch.setattr(interface, "getaddrinfo", getaddrinfo)
    hosts = ["fd00::1", "10.0.0.1", "fe80::1%3", "fe80::1%eth0"]
    assert await TransportWrapper(Minimal()).resolve(NAME) == [
        Address(host, NAME.port) for host in hosts
    ]


@pytest.mark.parametrize(
    ("error", "number"),
    [(UnicodeError("too long"), None), (RuntimeError("no thread"), errno.EAGAIN)],
)
async def test_every_failure_to_resolve_is_an_os_error(monkeypatch, error, number):
    async def getaddrinfo(*_):
        raise error

    monkeypatch.setattr(interface, "getaddrinfo", getaddrinfo)
    with pytest.raises(OSError, match=f"'name'.*{error}") as caught:
        await Minimal().resolve(NAME)
    assert caught.value.errno == number
