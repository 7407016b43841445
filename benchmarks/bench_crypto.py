"""Measure the cost of encryption, in the native and memberlist formats.

In the tables, "seal" means encrypt, "open" means decrypt, and "plain" means
unencrypted.

Parts (--only):
  packets: CPU time of one call to encrypt or decrypt a packet, as the
      transport makes it. Bare AES-GCM with a 256-bit key is measured in the
      same run, and the last rows are the ratios to it.
  junk: CPU time to drop an invalid packet in a flood of 100,000 per second,
      after the rate limits on replies are exhausted. memberlist's format has
      no key id, so a packet "sealed with another" key is tried with every key
      of the keyring; with more than one key, the target is missed by design.
      "such a hello" is a forged handshake with a valid key id; at most 4,000
      of those per second are checked in full.
  streams: Throughput of one stream over loopback, with both ends in one
      process.
  idle: CPU time of three idle clusters of four processes that run side by
      side, one unencrypted and two encrypted. The target applies to the mean.
      On a busy machine one cluster may get better cores, so take several runs
      with --idle-seconds 60. The difference comes from the four packets that an
      idle member sends or receives per second, since each finds the CPU caches
      cold.
  send: One process calls Cluster.send as fast as it can, and another counts
      what Cluster.events delivers, unencrypted and encrypted in turn. The two
      processes and the kernel share the cores; if other programs are running,
      read the CPU time per message instead of the rate.
"""

from __future__ import annotations

import argparse
import gc
import json
import random
from collections.abc import Callable
from pathlib import Path

import attrs
from common import harness
from common.harness import Measure, cpu_microseconds, print_measures
from crypto.network import idle, send, streams
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from trio_gossip import Address
from trio_gossip_transports import Key, Keyring
from trio_gossip_transports._encrypted.sealing.base import PacketSealer
from trio_gossip_transports._encrypted.sealing.memberlist import MemberlistSealer
from trio_gossip_transports._encrypted.sealing.native import DATA, HELLO, NativeSealer

SIZES = (100, 1400)
ONE_PACKET_AIM = 4.0
JUNK_AIM = 3.0
FLOOD_INTERVAL = 1e-5
"""Seconds between junk packets (100,000 per second). The rate limits on replies depend on it."""

BURST = 5000
"""Number of warm-up packets. It exceeds every initial budget, so a flood is in its steady state."""

US = Address("10.0.0.1", 7946)
PEER = Address("10.0.0.2", 7946)
LABEL = b"bench"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    parser.add_argument("--only", choices=[name for name, _ in PARTS], help="run only this part")
    parser.add_argument("--rounds", type=int, default=None, help="samples per measurement")
    parser.add_argument("--turns", type=int, default=None, help="packets per sample")
    parser.add_argument("--seconds", type=float, default=None, help="duration of each flood")
    parser.add_argument("--idle-seconds", type=float, default=None, help="idle time (default 40)")
    parser.add_argument("--json", type=Path, help="also write the samples to this file")
    options = parser.parse_args()
    quick = options.quick
    options.rounds = options.rounds or (3 if quick else 15)
    options.turns = options.turns or (300 if quick else 4000)
    options.seconds = options.seconds or (0.5 if quick else 2.0)
    options.idle_seconds = options.idle_seconds or (3.0 if quick else 40.0)
    shown = {key: value for key, value in vars(options).items() if value is not None}
    harness.describe_run("Encryption", shown)
    written: dict[str, list[dict[str, object]]] = {}
    for name, part in PARTS:
        if options.only in (None, name):
            for title, measures in part(options):
                print_measures(title, measures)
                written[title] = [
                    {**attrs.asdict(each), "verdict": each.verdict} for each in measures
                ]
    harness.finish()
    if options.json:
        options.json.write_text(json.dumps(written, indent=1))


# -- packets ----------------------------------------------------------------------------


def native_pair() -> tuple[NativeSealer, NativeSealer]:
    """Return two sealers with an established session, in which the first is the sender."""
    ring = Keyring([Key.generate()])
    one = NativeSealer(ring, LABEL)
    other = NativeSealer(ring, LABEL)
    outgoing = one.seal(b"first", PEER, 0.0)
    ends = (other, one)
    for depth in range(3):
        (datagram, _), *_ = outgoing
        opened = ends[depth % 2].open(datagram, (US, PEER)[depth % 2], 0.0)
        outgoing = opened.outgoing
    assert opened.packets == [b"first"]
    return one, other


def memberlist_pair() -> tuple[MemberlistSealer, MemberlistSealer]:
    """Return two sealers for memberlist's format that share a key."""
    ring = Keyring([Key.generate()])
    return MemberlistSealer(ring, LABEL), MemberlistSealer(ring, LABEL)


def packets(options: argparse.Namespace) -> list[tuple[str, list[Measure]]]:
    """Measure encrypting and decrypting valid packets, and bare AES-GCM."""
    tables = []
    for size in SIZES:
        measures = []
        ratios = []
        bare_encrypt, bare_decrypt = bare_cipher(size, options.rounds, options.turns)
        pairs: dict[str, tuple[PacketSealer, PacketSealer]] = {
            "native": native_pair(),
            "memberlist": memberlist_pair(),
        }
        for name, (one, other) in pairs.items():
            seal, opening = time_sealers(one, other, size, options.rounds, options.turns)
            for what, samples, alone in (
                ("seal", seal, bare_encrypt),
                ("open", opening, bare_decrypt),
            ):
                measures.append(Measure(f"{name}: {what}", "us", samples, ONE_PACKET_AIM))
                ratio = [each / base for each, base in zip(samples, alone, strict=True)]
                ratios.append(Measure(f"{name}: {what}, times AES-GCM alone", "x", ratio))
        measures.append(Measure("AES-GCM alone: encrypt", "us", bare_encrypt))
        measures.append(Measure("AES-GCM alone: decrypt", "us", bare_decrypt))
        tables.append((f"One packet of {size:,} bytes (CPU time, AES-256)", measures + ratios))
    return tables


def seal_packet(sealer: PacketSealer, data: bytes, now: float) -> bytes:
    """Return the first datagram that ``sealer`` sends to the peer for ``data``."""
    datagram, _ = sealer.seal(data, PEER, now)[0]
    return datagram


def time_sealers(
    one: PacketSealer, other: PacketSealer, size: int, rounds: int, turns: int
) -> tuple[list[float], list[float]]:
    """Return the microseconds to encrypt and to decrypt, in samples of ``turns`` packets."""
    data = random.Random(1).randbytes(size)
    seal_times = []
    open_times = []
    sealed: list[bytes] = []

    def seal() -> None:
        for _ in range(turns):
            # This is seal_packet, inlined so that its call is not timed.
            sealed.append(one.seal(data, PEER, 1.0)[0][0])

    def unseal() -> None:
        for each in sealed:
            other.open(each, US, 1.0)

    for _ in range(rounds):
        sealed.clear()
        gc.collect()
        seal_times.append(cpu_microseconds(seal, turns))
        assert other.open(seal_packet(one, data, 1.0), US, 1.0).packets == [data]
        open_times.append(cpu_microseconds(unseal, turns))
    return seal_times, open_times


def bare_cipher(size: int, rounds: int, turns: int) -> tuple[list[float], list[float]]:
    """Time the bare cipher, with a fixed nonce and a native header's worth of associated data."""
    data = random.Random(1).randbytes(size)
    cipher = AESGCM(bytes(32))
    nonce = bytes(12)
    bound = bytes(32)
    sealed = cipher.encrypt(nonce, data, bound)
    encrypt_times = []
    decrypt_times = []

    def encrypt() -> None:
        for _ in range(turns):
            cipher.encrypt(nonce, data, bound)

    def decrypt() -> None:
        for _ in range(turns):
            cipher.decrypt(nonce, sealed, bound)

    for _ in range(rounds):
        gc.collect()
        encrypt_times.append(cpu_microseconds(encrypt, turns))
        decrypt_times.append(cpu_microseconds(decrypt, turns))
    return encrypt_times, decrypt_times


# -- junk -------------------------------------------------------------------------------


def junk(options: argparse.Namespace) -> list[tuple[str, list[Measure]]]:
    """Measure dropping each kind of invalid packet, in a flood of 100,000 per second."""
    turns = options.turns
    rng = random.Random(2)
    one, other = native_pair()
    good = [seal_packet(one, bytes(100), 0.0) for _ in range(turns)]
    head = good[0][:13]  # type, key id, token
    for each in good:
        other.open(each, US, 0.0)

    def tail() -> bytes:
        return rng.randbytes(len(good[0]) - len(head))

    def with_prefix(kept: int) -> list[bytes]:
        return [head[:kept] + rng.randbytes(13 - kept) + tail() for _ in range(turns)]

    hello = bytes((HELLO,)) + head[1:5]
    newer = [head + (1 << 39 | n).to_bytes(6, "big") + tail()[6:] for n in range(turns)]
    long_newer = [each + rng.randbytes(1300) for each in newer]
    kinds: dict[str, list[bytes]] = {
        "random bytes": [rng.randbytes(135) for _ in range(turns)],
        "random bytes of 1,400": [rng.randbytes(1400) for _ in range(turns)],
        "first byte of a packet, unknown key": with_prefix(1),
        "right key, unknown token": with_prefix(5),
        "right key and token, forged": newer,
        "right key and token, forged, 1,400": long_newer,
        "replayed": good,
        "hello with the right key, forged": [hello + rng.randbytes(46) for _ in range(turns)],
    }
    assert head[0] == DATA
    measures = [
        Measure(f"native: {name}", "us", time_drops(other, data, options.rounds), JUNK_AIM)
        for name, data in kinds.items()
    ]
    slow = time_drops(other, kinds["hello with the right key, forged"], options.rounds, 1e-3)
    measures.append(Measure("native: such a hello, if one of the 4,000 a second", "us", slow))
    sealed = [b"\xf4\x05bench\x01" + rng.randbytes(128) for _ in range(turns)]
    for number in (1, 8):
        sealer = MemberlistSealer(Keyring([Key.generate() for _ in range(number)]), LABEL)
        words = "1 key" if number == 1 else f"{number} keys"
        for name, data in (
            ("random bytes", kinds["random bytes"]),
            ("sealed with another", sealed),
        ):
            times = time_drops(sealer, data, options.rounds)
            measures.append(Measure(f"memberlist, {words}: {name}", "us", times, JUNK_AIM))
    rates = [
        Measure(each.what, "1/s", [1e6 / sample for sample in each.samples]) for each in measures
    ]
    return [
        ("Junk dropped (CPU time, about 135 bytes unless it says more)", measures),
        ("The same as packets a second, on one core", rates),
    ]


def time_drops(
    sealer: PacketSealer, datagrams: list[bytes], rounds: int, interval: float = FLOOD_INTERVAL
) -> list[float]:
    """Return the microseconds per dropped datagram. Replies are built and then discarded."""
    times = []
    now = 1.0

    def flood() -> None:
        nonlocal now
        for data in datagrams:
            now += interval
            assert not sealer.open(data, US, now).packets

    for _ in range(BURST // len(datagrams) + 1):
        flood()
    for _ in range(rounds):
        gc.collect()
        times.append(cpu_microseconds(flood, len(datagrams)))
    return times


Part = Callable[[argparse.Namespace], list[tuple[str, list[Measure]]]]

PARTS: tuple[tuple[str, Part], ...] = (
    ("packets", packets),
    ("junk", junk),
    ("streams", streams),
    ("idle", idle),
    ("send", send),
)

if __name__ == "__main__":
    main()
