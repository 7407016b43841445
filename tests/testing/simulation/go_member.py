"""A simulated member that speaks as hashicorp/memberlist does."""

from __future__ import annotations

from collections import defaultdict

import msgpack

from trio_gossip.engine.outputs import SendFrame, SendPacket
from trio_gossip.testing.simulation.observers import Observer

SUSPECT, ALIVE, DEAD, SYNC, COMPOUND, USER = 3, 4, 5, 6, 7, 8

NAMES = [f"n{number}" for number in range(6)]
SUSPICION = 4.0
"""Minimum suspicion timeout of memberlist in small clusters, in seconds."""


class GoMember(Observer):
    """An observer that checks all outgoing traffic as a Go member would interpret it.

    Attributes:
        addresses: The addresses announced for each name, as bytes with the port.
        said: The number of messages of each kind.
    """

    def __init__(self, simulation):
        self.simulation = simulation
        self.addresses = defaultdict(set)
        self.sent_counts = defaultdict(int)
        self.suspected = {}
        self.verdicts = set()
        self.writes = defaultdict(int)
        simulation.observe(self)

    def turned(self, process, outputs):
        for output in outputs:
            if isinstance(output, SendPacket):
                self.packet(output.data)
            elif isinstance(output, SendFrame) and output.data:
                self.writes[process, output.exchange] += 1
                assert self.writes[process, output.exchange] == 1, (
                    "memberlist reads only one frame per stream"
                )
                self.stream(output.data)

    def packet(self, data):
        kind = data[0]
        self.sent_counts[kind] += 1
        if kind == COMPOUND:
            sizes = [int.from_bytes(data[at : at + 2]) for at in range(2, 2 + 2 * data[1], 2)]
            at = 2 + 2 * data[1]
            assert at + sum(sizes) == len(data), "a compound count or length overflowed its field"
            for size in sizes:
                self.packet(data[at : at + size])
                at += size
        elif kind != USER:
            self.message(kind, msgpack.unpackb(data[1:], raw=True))

    def message(self, kind, found):
        name, now = found.get(b"Node"), self.simulation.now
        if kind in (SUSPECT, ALIVE, DEAD):
            assert 0 < found[b"Incarnation"] < 2**32
        if kind == ALIVE:
            self.member(name, found)
            self.suspected.pop(name, None)
        elif kind == SUSPECT:
            self.suspected.setdefault(name, now)
        elif kind == DEAD and found[b"From"] != name:
            verdict = name, found[b"Incarnation"]
            if verdict not in self.verdicts:
                waited = now - self.suspected.get(name, now)
                assert waited >= SUSPICION - 0.002, (
                    "dead was sent before the suspicion timeout, and memberlist accepts it at once"
                )
                self.verdicts.add(verdict)

    def member(self, name, found):
        assert len(found[b"Vsn"]) == 6, (
            "a Vsn of another length crashes old memberlist versions and blocks joins in new ones"
        )
        assert 0 < found[b"Port"] < 65536
        assert len(found[b"Addr"]) in (4, 16)
        self.addresses[name].add((found[b"Addr"], found[b"Port"]))

    def stream(self, data):
        if data[0] != SYNC:
            return
        reader = msgpack.Unpacker(raw=True)
        reader.feed(data[1:])
        head = reader.unpack()
        for _ in range(head[b"Nodes"]):
            found = reader.unpack()
            assert 0 < found[b"Incarnation"] < 2**32
            assert 0 <= found[b"State"] <= 3
            self.member(found[b"Name"], found)
        assert reader.tell() == len(data) - 1 - head[b"UserStateLen"]
        self.sent_counts[SYNC] += 1
