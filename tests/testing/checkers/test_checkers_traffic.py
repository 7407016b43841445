"""Tests that the checkers for convergence, gossip, messages and packets detect a broken engine."""

from __future__ import annotations

import pytest

from tests.testing.checkers.proofs import breaking, nothing, notices, patch
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import MessageAck
from trio_gossip.engine._anti_entropy.rejoin import Rejoin
from trio_gossip.engine._claims.rules import Claims
from trio_gossip.engine._context import Context
from trio_gossip.engine._gossip import Gossiper
from trio_gossip.engine._messaging.messages import Messaging, ReceivingSession
from trio_gossip.engine._messaging.sequence import DuplicateFilter

pytestmark = pytest.mark.long

breaks, CASES = breaking()


# -- after the faults -------------------------------------------------------------------


@breaks("healing")
def lost_members_are_forgotten(monkeypatch):
    monkeypatch.setattr(Rejoin, "lost", nothing)
    return "form lone wait"


@breaks("convergence")
def changes_are_ignored(monkeypatch):
    def make(original):
        def accept(self, claim, reason):
            if self._context.table.get(claim.name) is None:
                original(self, claim, reason)

        return accept

    patch(monkeypatch, Claims, "accept", make)
    return "form work settle"


# -- gossip and messages ----------------------------------------------------------------


@breaks("packet-limit")
def gossip_to_oneself(monkeypatch):
    monkeypatch.setattr(Gossiper, "_wanted", lambda self, entry: True)
    return "form work"


@breaks("broadcast-once", is_slow=True)
def duplicates_are_not_filtered(monkeypatch):
    monkeypatch.setattr(DuplicateFilter, "is_new", lambda *arguments: True)
    return "form work"


@breaks("broadcast-to-all")
def broadcasts_are_swallowed(monkeypatch):
    monkeypatch.setattr(Messaging, "broadcast_received", nothing)
    return "form work ends settle"


@breaks("reliable-delivery")
def acknowledged_and_not_delivered(monkeypatch):
    def ack_only(self, exchange):
        if self._received == self._size:
            self._streams.send(exchange, MessageAck())
            self._streams.close(exchange)

    monkeypatch.setattr(ReceivingSession, "_deliver_if_complete", ack_only)
    return "form work"


# -- packets ----------------------------------------------------------------------------


@breaks("packet-limit")
def packets_are_too_large(monkeypatch):
    patch(
        monkeypatch,
        NativeCodec,
        "pack",
        lambda original: lambda self, parts: original(self, parts) + bytes(1400),
    )
    return "form"


@breaks("well-formed")
def packets_are_truncated(monkeypatch):
    patch(
        monkeypatch,
        NativeCodec,
        "pack",
        lambda original: lambda self, parts: original(self, parts)[:-1],
    )
    return "form"


@breaks("amplification")
def replies_are_amplified(monkeypatch):
    def more(self, source, peer_name, message, also=()):
        for _ in range(5):
            self.outbox.packet(source, peer_name, message, piggyback=False)

    monkeypatch.setattr(Context, "reply", more)
    return "form stranger"


@pytest.mark.parametrize(("name", "break_it"), CASES)
def test_each_checker_detects_its_seeded_bug(name, break_it, monkeypatch: pytest.MonkeyPatch):
    assert notices(name, break_it, monkeypatch)
