"""The datagrams for each kind of flood, and the flood's parameters.

All datagrams are built before the flood starts, so that the flooder spends its time on sending.
"""

from __future__ import annotations

import itertools
import json
import random
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias

from common import harness  # noqa: F401  # makes the project importable

from trio_gossip import Address
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import Alive

VARIETY = 4096
"""Number of distinct datagrams of each kind."""

SEALED_KINDS = bytes((0xE1, 0xE2, 0xE3, 0xE4, 0xE5))
"""Type bytes of the native encrypted format."""

SEALED_BYTES = {0xE1: 51, 0xE2: 51, 0xE3: 120, 0xE4: 51, 0xE5: 6}
"""Length of each type of packet. A wrong length is dropped before any cryptography runs."""

PLAIN_KINDS = bytes((0x82, 0x83, 0x84, 0x85))
"""First bytes of unencrypted packets, which are CBOR arrays."""

codec = NativeCodec()
Datagrams: TypeAlias = Iterator[bytes]


class Recorded(NamedTuple):
    """A datagram that a member has sent, with both addresses."""

    data: bytes
    source: str
    to: str


class Plan:
    """Parameters from ``bench_floods.py``: target, kind, duration and source addresses."""

    def __init__(self, values: dict[str, Any]) -> None:
        self.kind: str = values["kind"]
        self.seconds: float = values["seconds"]
        host, _, port = values["to"].rpartition(":")
        self.to = (host, int(port))
        self.target: str = values["to"]
        self.is_sealed: bool = values["sealed"]
        self.held: int = values["held"]
        self.sources = [f"127.1.0.{number + 1}" for number in range(values["hosts"])]
        lines = "".join(Path(path).read_text() for path in values["recorded"])
        rows = map(json.loads, lines.splitlines())
        self.recorded = [Recorded(bytes.fromhex(data), source, to) for data, source, to in rows]
        self.rng = random.Random(values["seed"])


def random_bytes(plan: Plan) -> Datagrams:
    """Return random datagrams of random length."""
    rng = plan.rng
    return itertools.cycle([rng.randbytes(rng.randrange(1, 1400)) for _ in range(VARIETY)])


def valid_header(plan: Plan) -> Datagrams:
    """Return random bytes after a valid header: the type and the key id, which are not secret."""
    rng = plan.rng
    ids = sorted({data[1:5] for data, _, _ in plan.recorded if data[0] in SEALED_KINDS})
    made = []
    for number in range(VARIETY):
        if plan.is_sealed:
            kind = SEALED_KINDS[number % len(SEALED_KINDS)]
            head = bytes((kind,)) + rng.choice(ids)
            made.append(head + rng.randbytes(SEALED_BYTES[kind] - len(head)))
        else:
            head = bytes((PLAIN_KINDS[number % len(PLAIN_KINDS)], 1))
            made.append(head + rng.randbytes(rng.randrange(1, 1400)))
    return itertools.cycle(made)


def altered(plan: Plan) -> Datagrams:
    """Return recorded datagrams to the target, with one bit flipped and a high sequence number."""
    rng = plan.rng
    recorded = [data for data, _, to in plan.recorded if to == plan.target]
    made = []
    for _ in range(VARIETY):
        data = bytearray(rng.choice(recorded))
        data[rng.randrange(len(data) // 2, len(data))] ^= 1 << rng.randrange(8)
        if plan.is_sealed and data[0] == 0xE3:
            data[13:19] = rng.randrange(1 << 30, 1 << 40).to_bytes(6, "big")
        made.append(bytes(data))
    return itertools.cycle(made)


def replayed(plan: Plan) -> Datagrams:
    """Return all recorded datagrams to the target, in order."""
    return itertools.cycle([data for data, _, to in plan.recorded if to == plan.target])


def replayed_shuffled(plan: Plan) -> Datagrams:
    """Yield all recorded datagrams to the target, in a new order on each pass."""
    recorded = [data for data, _, to in plan.recorded if to == plan.target]
    while True:
        plan.rng.shuffle(recorded)
        yield from recorded


def replayed_to_others(plan: Plan) -> Datagrams:
    """Return all recorded datagrams to other members, including those that the target sent."""
    return itertools.cycle([data for data, _, to in plan.recorded if to != plan.target])


def invented_members(plan: Plan) -> Datagrams:
    """Return alive messages of invented members, twelve per packet and more than a table holds."""
    made = []
    for number in range(VARIETY // 2):
        parts = []
        for part in range(12):
            name = f"nobody-{plan.rng.getrandbits(40):x}-{number}-{part}"
            at = Address(plan.sources[0], 1 + plan.rng.randrange(65535))
            parts.append(codec.encode(Alive(1, name, at, b"", VERSIONS_DEFAULT)))
        made.append(codec.pack(parts))
    return itertools.cycle(made)


PACKETS: dict[str, list[Callable[[Plan], Datagrams]]] = {
    "random": [random_bytes],
    "headed": [valid_header],
    "altered": [altered],
    "replayed": [replayed],
    "shuffled": [replayed_shuffled],
    "to-others": [replayed_to_others],
    "names": [invented_members],
    "mix": [
        random_bytes,
        valid_header,
        altered,
        replayed,
        replayed_shuffled,
        replayed_to_others,
        invented_members,
    ],
}
