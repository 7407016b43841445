"""What memberlist's wire costs: a packet with news of one member, and a whole table.

Merged is what a member does that is asked for its table by one that joins: it reads that one's
table, answers, and takes all members over. CPU time of one process, without a network.
"""

from __future__ import annotations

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
PIECE = 16 * 1024
"""Bytes that a stream brings at once."""


def member(number: int) -> Record:
    """One of many."""
    there = Address(f"10.1.{number // 250}.{number % 250 + 1}", 7946)
    return Record(f"worker-{number:04}", there, META, VERSIONS, 5, 0)


def merge(table: bytes) -> None:
    """A member of our own is asked, and takes a table over."""
    config = Config.lan(name="me", wire="memberlist")
    engine = Engine(config, HERE, rng=random.Random(1), packet_limit=1400)
    engine.start(now=0.0)
    exchange = engine.new_exchange()
    engine.exchange_accepted(exchange, Address("10.1.0.1", 5), now=0.0)
    for at in range(0, len(table), PIECE):
        engine.exchange_received(exchange, table[at : at + PIECE], now=0.0)
    for _ in range(3):  # frames of the answer
        engine.exchange_writable(exchange, now=0.0)
    while engine.next_deadline <= 0.0:
        engine.handle_timeout(now=0.0)
    assert len(engine.members()) == MEMBERS + 1


def read(table: bytes) -> None:
    """Only read it."""
    reader = CODEC.stream_decoder(accepted=True)
    for at in range(0, len(table), PIECE):
        reader.feed_untrusted(table[at : at + PIECE])


def main() -> None:
    """All of it, in a few seconds."""
    harness.describe_run("memberlist's wire", {"members": MEMBERS, "rounds": ROUNDS})
    news = CODEC.encode(Alive(5, "worker-1", HERE, META, VERSIONS))
    opening = SyncOpen("", HERE, joining=True, count=MEMBERS)
    frames = (opening, SyncMembers([member(n) for n in range(MEMBERS)]), SyncEnd(MEMBERS))
    table = b"".join(map(CODEC.encode_frame, frames))

    def unpack() -> None:
        for _ in range(PACKETS):
            CODEC.unpack_untrusted(news)

    rounds = range(ROUNDS)
    packet = [cpu_microseconds(unpack, PACKETS) for _ in rounds]
    alone = [cpu_microseconds(lambda: read(table), 1000) for _ in rounds]
    merged = [cpu_microseconds(lambda: merge(table), 1000) for _ in rounds]
    measures = [
        Measure("a packet with one alive, read", "us", packet, aim=10.0),
        Measure(f"a table of {MEMBERS} members, read", "ms", alone),
        Measure(f"a table of {MEMBERS} members, read and merged", "ms", merged, aim=25.0),
    ]
    print_measures("CPU time", measures)
    harness.finish()


if __name__ == "__main__":
    main()
