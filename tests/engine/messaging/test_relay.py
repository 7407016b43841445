"""Relaying of broadcasts with memberlist's wire protocol, in one engine without I/O."""

from __future__ import annotations

import random

import pytest

from tests.clocks import START
from trio_gossip import Address, Config, MessageReceived
from trio_gossip.codec._memberlist import MemberlistCodec
from trio_gossip.codec.messages import Ack, Alive, Broadcast, Ping, UserMessage
from trio_gossip.engine import Engine, Notify, SendPacket
from trio_gossip.engine._messaging import relay

CODEC = MemberlistCodec("", 300)
PEERS = [Address(f"10.0.0.{number}", 7946) for number in range(2, 8)]
COPIES = Config(name="me").transmit_floor


class Relayer:
    """An engine whose peers ack pings, with the payloads that it has sent and delivered."""

    def __init__(self, peers=PEERS, **changes):
        config = Config.lan(name="me", wire="memberlist", **changes)
        me = Address("10.0.0.1", 7946)
        self.engine = Engine(config, me, rng=random.Random(1), packet_limit=1400, incarnation=1)
        self.now = START
        self.sent, self.targets, self.delivered = [], set(), []
        self.handle_outputs(self.engine.start(now=self.now))
        for peer in peers:
            self.receive(Alive(1, peer.host, peer, b"", bytes((1, 5, 2, 0, 0, 0))), source=peer)
        self.run(3)

    def handle_outputs(self, outputs):
        for output in outputs:
            if isinstance(output, Notify) and isinstance(output.event, MessageReceived):
                self.delivered.append(output.event.payload)
            elif isinstance(output, SendPacket):
                for message in CODEC.unpack_untrusted(output.data):
                    if isinstance(message, UserMessage):
                        self.sent.append(message.payload)
                        self.targets.add(output.address)
                    elif isinstance(message, Ping):
                        self.receive(Ack(message.sequence), source=output.address)

    def receive(self, *messages, source=PEERS[0]):
        packet = CODEC.pack([CODEC.encode(each) for each in messages])
        self.handle_outputs(self.engine.receive_packet(packet, source, now=self.now))

    def receive_broadcasts(self, *payloads, source=PEERS[0]):
        self.receive(*(Broadcast("", 0, 0, each) for each in payloads), source=source)

    def broadcast(self, payload):
        self.handle_outputs(self.engine.broadcast(payload, now=self.now))

    def run(self, seconds):
        end = self.now + seconds
        while self.engine.next_deadline <= end:
            self.now = max(self.now, self.engine.next_deadline)
            self.handle_outputs(self.engine.handle_timeout(now=self.now))
        self.now = end

    def count(self, name):
        return self.engine.statistics().counters.get(name, 0)


@pytest.mark.parametrize("payloads", [[b"a"], [b""], [b"a", b"b"], [bytes(1395)]], ids=len)
def test_a_new_broadcast_is_relayed_up_to_the_retransmit_limit(payloads):
    member = Relayer()
    member.receive_broadcasts(*payloads)
    member.run(5)
    assert sorted(member.sent) == sorted(payloads * COPIES)
    assert PEERS[0] not in member.targets
    assert member.delivered == payloads
    assert member.count("relay_queued") == len(payloads)


def test_the_setting_turns_relaying_off():
    member = Relayer(relay_broadcasts=False)
    member.receive_broadcasts(b"a")
    member.run(5)
    assert (member.sent, member.delivered) == ([], [b"a"])


def test_a_direct_message_of_a_python_member_is_not_relayed():
    member = Relayer()
    member.receive(UserMessage("", b"private"))
    member.run(5)
    assert (member.sent, member.delivered) == ([], [b"private"])


def test_a_message_from_an_unknown_peer_is_not_relayed_until_a_member_sends_it():
    member = Relayer()
    member.receive_broadcasts(b"a", source=Address("10.9.9.9", 7946))
    member.run(5)
    assert (member.sent, member.count("relay_of_stranger")) == ([], 1)
    member.receive_broadcasts(b"a")
    member.run(5)
    assert len(member.sent) == COPIES


def test_a_payload_too_large_for_a_packet_is_delivered_but_not_relayed():
    member = Relayer()
    member.receive_broadcasts(bytes(1396))
    member.run(5)
    assert (member.sent, len(member.delivered), member.count("message_too_large")) == ([], 1, 1)


def test_nothing_is_queued_when_the_sender_is_the_only_peer():
    member = Relayer(PEERS[:1])
    member.receive_broadcasts(b"a")
    assert member.count("relay_queued") == 0


@pytest.mark.long
def test_a_payload_is_relayed_again_only_after_its_copies_have_stopped():
    member = Relayer()
    for _ in range(4):
        member.receive_broadcasts(b"a")
        member.run(relay.SEEN_SECONDS - 1)
    assert (len(member.sent), member.count("relay_repeated")) == (COPIES, 3)
    assert member.delivered == [b"a"] * 4
    member.run(1)
    member.receive_broadcasts(b"a")
    member.run(5)
    assert len(member.sent) == 2 * COPIES


@pytest.mark.long
def test_seen_payloads_do_not_expire_during_a_backlog():
    member = Relayer()
    member.receive_broadcasts(b"a")
    member.run(relay.SEEN_SECONDS - 0.0001)
    member.receive_broadcasts(*(b"%d" % number for number in range(relay.BACKLOG_MAX + 1)))
    member.run(0.0002)
    member.receive_broadcasts(b"a")
    assert member.count("relay_repeated") == 1


def test_rebroadcasting_a_received_payload_does_not_double_its_copies():
    member = Relayer()
    member.receive_broadcasts(b"a")
    member.broadcast(b"a")
    member.run(5)
    assert len(member.sent) == COPIES


def test_an_own_broadcast_that_comes_back_is_not_relayed():
    member = Relayer()
    member.broadcast(b"a")
    member.run(5)
    member.receive_broadcasts(b"a")
    member.run(5)
    assert len(member.sent) == COPIES


def test_a_full_seen_cache_stops_relaying_instead_of_evicting(monkeypatch):
    monkeypatch.setattr(relay, "SEEN_MAX", 2)
    member = Relayer()
    for _ in range(2):
        member.receive_broadcasts(b"a", b"b", b"c")
        member.run(5)
    assert sorted(member.sent) == sorted([b"a", b"b"] * COPIES)
    assert (len(member.delivered), member.count("relay_full")) == (6, 2)
    member.run(relay.SEEN_SECONDS)
    member.receive_broadcasts(b"c")
    member.run(5)
    assert member.sent.count(b"c") == COPIES


def test_relayed_broadcasts_share_the_bounded_queue():
    member = Relayer(broadcast_queue_max=3)
    member.receive_broadcasts(b"a", b"b", b"c", b"d", b"e")
    member.run(5)
    assert (set(member.sent), member.count("broadcast_dropped")) == ({b"c", b"d", b"e"}, 2)
