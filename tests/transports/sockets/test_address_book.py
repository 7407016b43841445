"""The conversions between members' addresses and those of sockets, for each kind of socket."""

import socket
from collections import Counter

import pytest

from trio_gossip._model.addresses import Address
from trio_gossip_transports._sockets import addresses
from trio_gossip_transports._sockets.addresses import AddressBook, address_of

NO_FAMILY = "EAFNOSUPPORT"
INVALID = "EADDRNOTAVAIL"


def book_for(kind, drops):
    return AddressBook(supports_ipv4=kind != "IPv6", supports_ipv6=kind != "IPv4", drops=drops)


@pytest.mark.parametrize(
    ("raw", "host"),
    [
        (("10.0.0.1", 7), "10.0.0.1"),
        (("::ffff:10.0.0.1", 7, 0, 0), "10.0.0.1"),
        (("FD00:0::1", 7, 5, 0), "fd00::1"),
        (("fe80::1", 7, 0, 3), "fe80::1%3"),
        (("fe80::1%eth0", 7, 0, 3), "fe80::1%eth0"),
    ],
)
def test_a_source_has_one_spelling_and_at_most_one_scope(raw, host):
    assert address_of(raw) == Address(host, 7)


@pytest.mark.parametrize(
    ("kind", "address", "expected"),
    [
        ("IPv4", ("10.0.0.1", 1), ("10.0.0.1", 1)),
        ("IPv4", ("::ffff:10.0.0.1", 65_535), ("10.0.0.1", 65_535)),
        ("IPv4", ("10.0.0.1", 0), INVALID),
        ("IPv4", ("10.0.0.1", 65_536), INVALID),
        ("IPv4", ("fd00::1", 7), NO_FAMILY),
        ("IPv6", ("10.0.0.1", 7), NO_FAMILY),
        ("IPv6", ("fd00::1", 7), ("fd00::1", 7, 0, 0)),
        ("dual", ("10.0.0.1", 7), ("::ffff:10.0.0.1", 7)),
        ("dual", ("fe80::1%eth0", 7), ("fe80::1", 7, 0, 3)),
        ("dual", (f"fe80::1%{2**32 - 1}", 7), ("fe80::1", 7, 0, 2**32 - 1)),
        ("dual", (f"fe80::1%{2**32}", 7), INVALID),
    ],
)
def test_a_target_is_converted_for_the_socket_or_counted(monkeypatch, kind, address, expected):
    monkeypatch.setattr(socket, "if_nametoindex", {"eth0": 3}.__getitem__)
    drops = Counter()
    target = book_for(kind, drops).find_target(Address(*address))
    if expected in (NO_FAMILY, INVALID):
        assert (target, drops) == (None, {expected: 1})
    else:
        assert (target, drops) == (expected, {})


@pytest.mark.parametrize(("kind", "other"), [("IPv4", "fd00::1"), ("IPv6", "10.0.0.1")])
def test_only_the_first_target_of_the_other_family_is_logged(caplog, kind, other):
    book = book_for(kind, Counter())
    for host in ("a-name", other, other):
        book.find_target(Address(host, 7))
    [message] = caplog.messages
    assert f"cannot send to {Address(other, 7)}: this member is bound to {kind} only" in message


def test_each_cache_is_cleared_only_when_it_is_full(monkeypatch):
    monkeypatch.setattr(addresses, "_CACHED_ADDRESSES_MAX", 3)
    book = book_for("IPv4", Counter())
    raws = [("10.0.0.1", port) for port in range(1, 5)]
    for raw, cached in zip(raws, (raws[:1], raws[:2], raws[:3], raws[3:]), strict=True):
        book.find_source(raw)
        assert book.sources == {each: Address(*each) for each in cached}
        book.find_target(Address(*raw))
        assert book.targets == {Address(*each): each for each in cached}
