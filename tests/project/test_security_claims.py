"""The threat table of docs/operate/security.md holds, cell by cell.

Each attack runs against two members on an in-memory network. Dropping needs no test, since anybody
on the path can drop traffic. ``tests/transports/test_floods.py`` covers floods, and
``tests/transports/test_weaknesses.py`` covers the weaknesses that the page lists outside the table.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import attrs
import pytest
import trio
import trio.testing

from tests.project.tap import Tap
from tests.transports.encrypted_helpers import K1, K2
from tests.transports.tls_helpers import OTHER_CA, contexts
from trio_gossip import Address, Transport
from trio_gossip_transports import EncryptedTransport, Keyring, MemoryNetwork
from trio_gossip_transports._tls.transport import TLSTransport

PAGE = (Path(__file__).resolve().parents[2] / "docs" / "operate/security.md").read_text()
TABLE = PAGE[PAGE.index("| mode |") :].partition("\n\n")[0]
ROWS = [row.strip("| ").split(" | ") for row in TABLE.splitlines() if row.startswith("| ")]
CELLS = {mode: cells for mode, *cells in ROWS}

GENUINE, FORGED = b"\x81what-a-member-says", b"\x81what-nobody-says"
"""Payloads whose first byte is that of an unencrypted packet."""


def sealed(inner: Transport, key: bytes = K1, sealing: str = "native") -> Transport:
    return EncryptedTransport(inner, Keyring([key]), b"label", sealing)


def secured(inner: Transport, name: str, packets: str = "datagrams", **issued) -> Transport:
    return TLSTransport(inner, *contexts(name, **issued), packets=packets)


Layers = Callable[[Transport, str], Transport]
"""Function that wraps a bare transport in security layers, given a member name."""

MODES: dict[str, Layers] = {
    "plain": lambda inner, _: inner,
    "keyring, native": lambda inner, _: sealed(inner),
    "keyring, memberlist": lambda inner, _: sealed(inner, sealing="memberlist"),
    "TLS streams, datagrams": secured,
    "TLS, packets in streams": lambda inner, name: secured(inner, name, "streams"),
    "TLS streams and keyring": lambda inner, name: sealed(secured(inner, name)),
    "TLS, packets in streams, and keyring": lambda inner, name: sealed(
        secured(inner, name, "streams")
    ),
}

NO_CERTIFICATE = {"ca": OTHER_CA}

OUTSIDERS: list[Layers] = [
    MODES["plain"],
    lambda inner, _: sealed(inner, K2),
    lambda inner, _: sealed(inner, K2, "memberlist"),
    lambda inner, name: secured(inner, name, **NO_CERTIFICATE),
    lambda inner, name: secured(inner, name, "streams", **NO_CERTIFICATE),
]

KEY_THIEVES: list[Layers] = [
    MODES["keyring, native"],
    MODES["keyring, memberlist"],
    lambda inner, name: sealed(secured(inner, name, **NO_CERTIFICATE)),
    lambda inner, name: sealed(secured(inner, name, "streams", **NO_CERTIFICATE)),
]

CERTIFICATE_THIEVES: list[Layers] = [
    MODES["TLS streams, datagrams"],
    MODES["TLS, packets in streams"],
    lambda inner, name: sealed(secured(inner, name), K2),
    lambda inner, name: sealed(secured(inner, name, "streams"), K2),
]


@attrs.define(eq=False)
class Pair:
    """Two members: ``b`` records what it receives, and a tap records what ``a`` sends."""

    nursery: trio.Nursery
    network: MemoryNetwork = attrs.Factory(MemoryNetwork)
    tap: Tap = attrs.field(init=False)
    packets: list[bytes] = attrs.Factory(list)
    streams: list[bytearray] = attrs.Factory(list)

    def start(self, transport: Transport) -> Transport:
        """Start receiving packets and accepting streams, as every member does."""
        self.nursery.start_soon(self._receive, transport)
        self.nursery.start_soon(self._accept, transport)
        return transport

    async def _receive(self, transport: Transport) -> None:
        while True:
            payloads = [packet.data for packet in await transport.receive_packets()]
            if transport.local_address.host == "b":
                self.packets += payloads

    async def _accept(self, transport: Transport) -> None:
        while True:
            stream, _ = await transport.accept_stream()
            self.nursery.start_soon(self._read, stream)

    async def _read(self, stream: trio.abc.Stream) -> None:
        content = bytearray()
        self.streams.append(content)
        try:
            while data := await stream.receive_some(65_536):
                content += data
        except (OSError, trio.BrokenResourceError, trio.ClosedResourceError):
            """The bytes received before the error still count."""

    async def connect(self, layers: Layers) -> None:
        self.start(layers(self.network.transport("b"), "b"))
        self.tap = Tap(self.network.transport("a"))
        await send_both_ways(self.start(layers(self.tap, "a")), GENUINE)
        assert self.received(GENUINE) == {"packets", "streams"}, "b must receive the payload of a"

    def received(self, payload: bytes) -> set[str]:
        """Return the channels over which ``b`` received this payload."""
        ways = {"packets"} if payload in self.packets else set[str]()
        return ways | ({"streams"} if any(payload in each for each in self.streams) else set())

    def forget(self) -> None:
        self.packets.clear()
        self.streams.clear()

    def seen(self) -> set[str]:
        """Return the channels on which an on-path observer can read the payload of ``a``."""
        ways = {"packets"} if any(GENUINE in each for each in self.tap.datagrams) else set[str]()
        return ways | ({"streams"} if any(GENUINE in each for each in self.tap.streams) else set())

    async def attack(self, layers: Layers) -> set[str]:
        """Send a forgery through these layers; return the channels on which ``b`` accepted it."""
        self.forget()
        attacker = layers(self.network.transport("z", 0), "z")
        await send_both_ways(self.start(attacker), FORGED)
        return self.received(FORGED)

    async def replay(self) -> set[str]:
        """Replay to ``b`` the exact bytes that ``a`` sent."""
        self.forget()
        attacker = self.network.transport("z", 0)
        for data in self.tap.datagrams:
            attacker.send_packet(data, Address("b", 7946))
        for copy in self.tap.streams:
            stream = await attacker.open_stream(Address("b", 7946))
            await stream.send_all(bytes(copy))
        await trio.sleep(1)
        return self.received(GENUINE)


async def send_both_ways(transport: Transport, payload: bytes) -> None:
    """Send the payload to ``b`` as a packet and over a stream."""
    transport.send_packet(payload, Address("b", 7946))
    with trio.move_on_after(5):
        try:
            stream = await transport.open_stream(Address("b", 7946))
            await stream.send_all(payload)
        except (OSError, trio.BrokenResourceError):
            """``b`` rejected the stream."""
    await trio.sleep(1)


@pytest.mark.long
@pytest.mark.parametrize("mode", MODES)
async def test_the_threat_table_matches_the_outcome_of_each_attack(
    mode, autojump_clock: trio.testing.MockClock
):
    on_path, off_path, _, key_thief, certificate_thief = CELLS[mode]
    async with trio.open_nursery() as nursery:
        pair = Pair(nursery)
        await pair.connect(MODES[mode])
        read = pair.seen()
        replayed = await pair.replay()
        forged = set().union(*[await pair.attack(layers) for layers in OUTSIDERS])
        by_key = [await pair.attack(layers) for layers in KEY_THIEVES]
        by_certificate = [await pair.attack(layers) for layers in CERTIFICATE_THIEVES]
        nursery.cancel_scope.cancel()

    both = {"packets", "streams"}
    ways = {"packets"} if "packets only" in on_path else both
    assert read == (ways if "read" in on_path else set())
    assert replayed == (ways if "replay" in on_path else set())
    assert forged == (ways if "forge" in on_path else set())
    assert ("forge" in off_path) == bool(forged)
    assert "deny" in on_path, "an on-path attacker can always drop packets"
    if key_thief != "-":
        expected = {"as a member": both, "packets as a member; streams not at all": {"packets"}}
        expected["nothing without a certificate"] = set()
        assert set().union(*by_key) == expected[key_thief.partition(", and reads")[0]]
    if certificate_thief != "-":
        expected = {"as the certificate's owner": both, "nothing without a key": set()}
        assert set().union(*by_certificate) == expected[certificate_thief.partition(";")[0]]


def test_the_threat_table_lists_every_security_mode():
    assert list(CELLS) == ["mode", *MODES]
