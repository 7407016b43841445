"""Measure the CPU cost of memberlist's wire format, without a network.

The rows cover decoding a packet with one alive message, and decoding a table
of 1,000 members. "decoded and merged" is the work of a seed during a join: it
decodes the joining member's table, responds, and merges all members into its
own table.
"""

from __future__ import annotations

import argparse
import random

import harness
from harness import Measure, cpu_microseconds, print_measures

from trio_gossip._model.addresses import Address
from trio_gossip._model.config.settings import Config
from trio_gossip.codec._memberlist import MemberlistCodec
from trio_gossip.codec.messages import Alive, Record, SyncEnd, SyncMembers, SyncOpen
from trio_gossip.engine import Engine

CODEC = MemberlistCodec("me", 300)
HERE = Address("10.0.0.1", 7946)
VERSIONS = bytes((1, 5, 2, 0, 0, 0))
META = b"\xff\x81\xa4role\xa4node"
ROUNDS = 15
PACKETS = 5000
MEMBERS = 1000
CHUNK = 16 * 1024
"""Number of bytes that a stream delivers at a time."""


def member(number: int) -> Record:
    """Return the record of the member with this number."""
    there = Address(f"10.1.{number // 250}.{number % 250 + 1}", 7946)
    return Record(f"worker-{number:04}", there, META, VERSIONS, 5, 0)


def merge(table: bytes) -> None:
    """Make a fresh engine respond to a push/pull and merge ``table``."""
    config = Config.lan(name="me", wire="memberlist")
    engine = Engine(config, HERE, rng=random.Random(1), packet_limit=1400)
    engine.start(now=0.0)
    exchange = engine.new_exchange()
    engine.exchange_accepted(exchange, Address("10.1.0.1", 5), now=0.0)
    for at in range(0, len(table), CHUNK):
        engine.exchange_received(exchange, table[at : at + CHUNK], now=0.0)
    for _ in range(3):  # frames of the response
        engine.exchange_writable(exchange, now=0.0)
    while engine.next_deadline <= 0.0:
        engine.handle_timeout(now=0.0)
    assert len(engine.members()) == MEMBERS + 1


def read(table: bytes) -> None:
    """Decode ``table`` without merging it."""
    reader = CODEC.stream_decoder(accepted=True)
    for at in range(0, len(table), CHUNK):
        reader.feed_untrusted(table[at : at + CHUNK])


def main() -> None:
    """Run all measurements, which takes a few seconds."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="no effect: the full run is short")
    parser.parse_args()
    harness.describe_run("memberlist's wire format", {"members": MEMBERS, "rounds": ROUNDS})
    update = CODEC.encode(Alive(5, "worker-1", HERE, META, VERSIONS))
    opening = SyncOpen("", HERE, joining=True, count=MEMBERS)
    frames = (opening, SyncMembers([member(n) for n in range(MEMBERS)]), SyncEnd(MEMBERS))
    table = b"".join(map(CODEC.encode_frame, frames))

    def unpack() -> None:
        for _ in range(PACKETS):
            CODEC.unpack_untrusted(update)

    rounds = range(ROUNDS)
    packet = [cpu_microseconds(unpack, PACKETS) for _ in rounds]
    alone = [cpu_microseconds(lambda: read(table), 1000) for _ in rounds]
    merged = [cpu_microseconds(lambda: merge(table), 1000) for _ in rounds]
    measures = [
        Measure("a packet with one alive message, decoded", "us", packet, aim=10.0),
        Measure(f"a table of {MEMBERS} members, decoded", "ms", alone),
        Measure(f"a table of {MEMBERS} members, decoded and merged", "ms", merged, aim=25.0),
    ]
    print_measures("CPU time", measures)
    harness.finish()


if __name__ == "__main__":
    main()
