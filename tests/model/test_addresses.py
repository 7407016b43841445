"""Parsing, printing and comparison of addresses."""

import contextlib

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from tests.codec import strategies
from trio_gossip._model.addresses import (
    HOST_BYTES_MAX,
    PORT_DEFAULT,
    Address,
    canonical_host,
    parse_address,
)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("10.0.0.1", Address("10.0.0.1", 7946)),
        ("10.0.0.1:80", Address("10.0.0.1", 80)),
        ("10.0.0.1:0", Address("10.0.0.1", 0)),
        ("10.0.0.1:65535", Address("10.0.0.1", 65535)),
        ("node-1.example", Address("node-1.example", 7946)),
        ("node-1.example:8000", Address("node-1.example", 8000)),
        ("b\u00fccher:80", Address("b\u00fccher", 80)),
        ("::1", Address("::1", 7946)),
        ("[::1]", Address("::1", 7946)),
        ("[::1]:80", Address("::1", 80)),
        ("[2001:DB8:0::0001]:80", Address("2001:db8::1", 80)),
        ("2001:db8::1", Address("2001:db8::1", 7946)),
        ("::ffff:10.0.0.1", Address("10.0.0.1", 7946)),
        ("[::ffff:a00:1]:80", Address("10.0.0.1", 80)),
        ("[10.0.0.1]:80", Address("10.0.0.1", 80)),
        ("[fe80::1%eth0]:80", Address("fe80::1%eth0", 80)),
        ("0.0.0.0:7946", Address("0.0.0.0", 7946)),
        ("h" * HOST_BYTES_MAX, Address("h" * HOST_BYTES_MAX, 7946)),
    ],
)
def test_common_address_formats_are_parsed(text, expected):
    assert parse_address(text) == expected
    assert type(parse_address(text).port) is int


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "has no host"),
        (":80", "has no host"),
        (":", "has no host"),
        ("host:", "no valid port"),
        ("host:x", "no valid port"),
        ("host:-1", "no valid port"),
        ("host:+1", "no valid port"),
        ("host: 1", "no valid port"),
        ("host:1.0", "no valid port"),
        ("host:65536", "no valid port"),
        ("host:99999999999999999999", "no valid port"),
        ("host:" + "9" * 10_000, "no valid port"),
        ("host:\u0661", "no valid port"),
        ("host:\u00b2", "no valid port"),
        ("[::1]:", "no valid port"),
        ("[::1]:65536", "no valid port"),
        ("a:b:80", "is not an address"),
        ("10.0.0.1:80:81", "is not an address"),
        ("[::1", "is not an address"),
        ("[::1]80", "is not an address"),
        ("[]:80", "is not an address"),
        ("[host]:80", "is not an address"),
        (" ", "blank or unprintable"),
        ("ho st:80", "blank or unprintable"),
        ("host\n:80", "blank or unprintable"),
        ("ho\u2028st", "blank or unprintable"),
        ("ho\x00st", "blank or unprintable"),
        ("\ud800", "blank or unprintable"),
        ("h" * (HOST_BYTES_MAX + 1), "longer than 255 bytes"),
        ("\u00e9" * 128 + ":80", "longer than 255 bytes"),
    ],
    ids=lambda text: ascii(text)[:40],
)
def test_an_invalid_address_gives_a_one_line_error_with_the_reason(text, message):
    with pytest.raises(ValueError, match=message) as caught:
        parse_address(text)
    assert "\n" not in str(caught.value)


@pytest.mark.long
@given(
    st.text(max_size=30) | st.from_regex(r"\[?[0-9a-f:.]{1,20}\]?(:[0-9]{1,7})?", fullmatch=True)
)
def test_any_text_is_an_address_or_a_value_error(text):
    with contextlib.suppress(ValueError):
        address = parse_address(text)
        assert 0 <= address.port <= 65535
        assert canonical_host(address.host) == address.host


def test_an_out_of_range_port_with_leading_zeros_is_rejected():
    with pytest.raises(ValueError, match="no valid port"):
        parse_address("host:000000000999999")


@pytest.mark.parametrize("port", [0, 1, 65535])
def test_default_port_applies_only_when_the_address_has_no_port(port):
    assert parse_address("host", default_port=port).port == port
    assert parse_address("host:80", default_port=port).port == 80
    assert parse_address("host").port == PORT_DEFAULT


@pytest.mark.long
@given(strategies.addresses)
def test_an_address_round_trips_through_str_and_parse_address(address):
    # Not a DNS name; only the in-memory network accepts it.
    assume(not address.host.startswith("["))
    assert parse_address(str(address)) == address


def test_an_ipv6_address_is_printed_in_brackets():
    assert str(Address("::1", 80)) == "[::1]:80"
    assert str(Address("10.0.0.1", 80)) == "10.0.0.1:80"
    assert f"{Address('host', 80)}" == "host:80"


def test_an_address_compares_and_hashes_as_a_host_port_tuple():
    address = Address("10.0.0.1", 80)
    assert address == ("10.0.0.1", 80)
    assert hash(address) == hash(("10.0.0.1", 80))


@pytest.mark.parametrize("host", ["0.0.0.0", "::", ""])
def test_unspecified_hosts_are_wildcards(host):
    assert Address(host, 80).is_wildcard


@pytest.mark.parametrize("host", ["127.0.0.1", "::1", "host", "0.0.0.1"])
def test_specific_hosts_are_not_wildcards(host):
    assert not Address(host, 80).is_wildcard


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("10.0.0.1", "10.0.0.1"),
        ("::FFFF:10.0.0.1", "10.0.0.1"),
        ("0:0:0:0:0:ffff:0a00:0001", "10.0.0.1"),
        ("2001:0DB8::0001", "2001:db8::1"),
        ("0:0:0:0:0:0:0:1", "::1"),
        ("::10.0.0.1", "::a00:1"),
        ("Host", "Host"),
        ("010.0.0.1", "010.0.0.1"),
        ("", ""),
    ],
)
def test_canonical_host_normalizes_ip_addresses(host, expected):
    assert canonical_host(host) == expected
    assert canonical_host(expected) == expected
