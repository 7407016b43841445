"""Tests of encrypted packets over a transport: delivery, error reporting and log throttling."""

import logging

import pytest
import trio
import trio.testing

from tests.runtime.wrapping import WrappedTransport
from tests.transports.encrypted_helpers import K1, K2, establish_sessions, sealing
from trio_gossip.transport import DRAIN_BATCHES_MAX
from trio_gossip_transports import EncryptedTransport, Key, Keyring, MemoryNetwork
from trio_gossip_transports._encrypted.transport import LOG_INTERVAL_SECONDS

pytestmark = pytest.mark.usefixtures("autojump_clock")

PLAIN = bytes((0x82, 1, 2, 3, 4, 5, 6))
"""A valid start of a packet in the native wire format."""

HEADER = b"\xf4\x03lab"
"""The label that memberlist's format sends in the clear."""


async def receive_all(transport, seconds=1.0):
    """Return all packets that arrive within ``seconds``."""
    found = []
    with trio.move_on_after(seconds):
        while True:
            found += [packet.data for packet in await transport.receive_packets()]
    return found


async def deliver(one, other, data):
    """Send a packet while both transports are receiving, and return what ``other`` receives."""
    async with trio.open_nursery() as nursery:
        one.send_packet(data, other.local_address)
        nursery.start_soon(receive_all, one)
        return await receive_all(other)


def test_the_packet_limit_is_the_inner_limit_minus_the_overhead():
    network = MemoryNetwork(packet_limit=200)
    assert sealing(network, "a").packet_limit == 165
    assert sealing(network, "b", label=b"lab", sealing="memberlist").packet_limit == 200 - 29 - 5
    for limit, options, pattern in (
        (50, {}, "no room"),
        (200, {"label": b"x" * 256}, "the limit is 255"),
        (
            200,
            {"sealing": "memberlost"},
            "sealing must be 'native' or 'memberlist', not 'memberlost'",
        ),
    ):
        with pytest.raises(ValueError, match=pattern):
            sealing(MemoryNetwork(packet_limit=limit), "a", **options)


@pytest.mark.parametrize(("format_", "head"), [("native", b"\xe1"), ("memberlist", HEADER + b"\1")])
async def test_packets_hide_content_and_label_except_the_memberlist_label(format_, head):
    network = MemoryNetwork()
    one, spy = sealing(network, "a", label=b"lab", sealing=format_), network.transport("b")
    one.send_packet(b"a secret content", spy.local_address)
    [data] = await receive_all(spy)
    assert data.startswith(head)
    assert b"secret" not in data
    assert (b"lab" in data) == (format_ == "memberlist")


async def test_a_replayed_datagram_is_counted_and_not_delivered():
    network = MemoryNetwork(duplicate=1.0)
    one, other = sealing(network, "a"), sealing(network, "b")
    found = [data for n in range(5) for data in await deliver(one, other, b"%d" % n)]
    assert found == [b"%d" % n for n in range(5)]
    assert other.statistics().packets["replayed"] >= 4


# -- errors ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("format_", "options", "there", "here"),
    [
        (
            "native",
            {"ring": Keyring([K2])},
            "encrypts with a key that is not on our keyring",
            "reports that it does not know our key",
        ),
        (
            "native",
            {"label": b"other"},
            "has a different label, or does not hold the key that it names",
            "reports that it has a different label",
        ),
        (
            "memberlist",
            {"ring": Keyring([K2])},
            "encrypts with a key that is not on our keyring",
            "",
        ),
        (
            "memberlist",
            {"label": b"other"},
            "has a different label, or does not hold the key that it names",
            "",
        ),
    ],
)
async def test_a_key_or_label_mismatch_is_logged_once_a_minute(
    format_, options, there, here, caplog
):
    network = MemoryNetwork()
    one = sealing(network, "a", sealing=format_)
    other = sealing(network, "b", sealing=format_, **options)
    if format_ == "memberlist":  # one packet in a thousand looks like plaintext; avoid that
        one._sealer._cipher._entropy = bytes
    for _ in range(5):
        assert await deliver(one, other, b"x") == []
    expected = sorted([f"a:7946 {there}", *([f"b:7946 {here}"] if here else [])])
    assert sorted(caplog.messages) == expected
    assert {record.levelno for record in caplog.records} == {logging.WARNING}
    await trio.sleep(LOG_INTERVAL_SECONDS)
    await deliver(one, other, b"x")
    assert len(caplog.records) == 2 * len(expected)


async def test_plaintext_packets_to_an_encrypted_peer_are_dropped_and_logged(caplog):
    network = MemoryNetwork()
    plain, other = network.transport("a"), sealing(network, "b")
    for _ in range(3):
        assert await deliver(plain, other, PLAIN) == []
    assert caplog.messages == ["a:7946 sends unencrypted packets"]
    assert other.statistics().packets["unsealed"] == 3
    behind = sealing(network, "c", send_plain=True, accept_plain=True)
    assert await deliver(behind, other, PLAIN) == []
    assert caplog.messages[1:] == ["b:7946 reports that it accepts only encrypted packets"]


async def test_the_log_and_the_statistics_contain_no_secret(caplog):
    caplog.set_level(logging.DEBUG)
    secret = bytes(range(65, 97))
    network = MemoryNetwork()
    one, other = sealing(network, "a", secret), sealing(network, "b", K2)
    await deliver(one, other, b"x")
    text = caplog.text + repr(one) + repr(one.statistics()) + repr(vars(one))
    for hidden in (Key(secret).text, secret.hex(), secret.decode(), repr(secret)[2:-1]):
        assert hidden not in text


async def test_sending_on_a_closed_transport_raises_even_during_a_handshake():
    network = MemoryNetwork()
    one, other = sealing(network, "a"), sealing(network, "b")
    one.send_packet(b"x", other.local_address)
    await one.aclose()
    with pytest.raises(trio.ClosedResourceError):
        one.send_packet(b"x", other.local_address)


# -- enabling encryption in a running cluster ------------------------------------------


@pytest.mark.parametrize("send_plain", [False, True])
@pytest.mark.parametrize("format_", ["native", "memberlist"])
async def test_mixed_peers_exchange_packets_during_an_encryption_rollout(
    send_plain, format_, caplog
):
    network = MemoryNetwork()
    options = {"accept_plain": True, "sealing": format_}
    plain = network.transport("plain")
    mixed = sealing(network, "mixed", send_plain=send_plain, **options)
    sealed = sealing(network, "sealed", **options)
    for one, other in ((plain, mixed), (sealed, mixed), (mixed, sealed), (mixed, plain)):
        if send_plain or other is not plain:
            assert await deliver(one, other, PLAIN) == [PLAIN]
    assert caplog.records == []
    assert not sum(mixed.statistics().packets_dropped.values())


async def test_plaintext_packets_carry_the_label_in_the_memberlist_format():
    network = MemoryNetwork()
    options = {"label": b"lab", "sealing": "memberlist"}
    first = sealing(network, "a", send_plain=True, **options)
    second = sealing(network, "b", accept_plain=True, **options)
    strict = sealing(network, "c", **options)
    wire = network.transport("wire")
    assert await deliver(first, wire, PLAIN) == [HEADER + PLAIN]
    assert await deliver(first, second, PLAIN) == [PLAIN]
    assert await deliver(first, strict, PLAIN) == []
    assert strict.statistics().packets == {"unsealed": 1}


# -- floods -----------------------------------------------------------------------------


@pytest.mark.long
async def test_junk_is_discarded_in_few_loop_iterations_and_blocks_no_receiver():
    """Junk must be discarded in few event loop iterations.

    During a stream flood, each iteration is so slow that the kernel would drop most packets.
    """

    class Counted(WrappedTransport):
        waits = 0

        async def receive_packets(self):
            self.waits += 1
            return await super().receive_packets()

    network = MemoryNetwork(inbox_limit=10_000)
    wire, one, flood = (
        Counted(network.transport("b")),
        sealing(network, "a"),
        network.transport("f"),
    )
    other = EncryptedTransport(wire, Keyring([K1]))
    await establish_sessions(one, other)
    for _ in range(4000):
        flood.send_packet(b"\xe3" + bytes(60), other.local_address)
    await trio.sleep(0.1)
    assert other.receive_packets_nowait() == []  # stops after a few batches
    one.send_packet(b"good", other.local_address)
    assert await receive_all(other) == [b"good"]
    assert other.statistics().packets["unknown_token"] == 4000
    assert wire.waits <= 4000 / 32 / DRAIN_BATCHES_MAX + 2


async def test_a_label_without_keys_separates_clusters_as_in_memberlist():
    network = MemoryNetwork()

    def labelled(host, label):
        below = WrappedTransport(network.transport(host))
        return EncryptedTransport(below, None, label, "memberlist")

    one, other, stranger = labelled("a", b"lab"), labelled("b", b"lab"), labelled("c", b"bal")
    below = network.transport("d")
    one.send_packet(PLAIN, below.local_address)
    assert await receive_all(below) == [HEADER + PLAIN]
    assert one.keyring is None
    assert not one.is_protected
    assert await deliver(one, other, b"\x08hello") == [b"\x08hello"]
    assert await deliver(one, stranger, b"\x08hello") == []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(other.accept_stream)
        async with await one.open_stream(other.local_address) as stream:
            await stream.send_all(b"\x08")
    with pytest.raises(TypeError, match="keyring must be a Keyring"):
        EncryptedTransport(network.transport("e"), None)
