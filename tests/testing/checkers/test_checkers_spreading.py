"""Tests that the checkers for dissemination, push/pull and single inputs catch a broken engine."""

from __future__ import annotations

import pytest

from tests.testing.checkers.proofs import breaking, nothing, notices, patch
from trio_gossip.codec._native.message_coders import MESSAGE_ENCODERS
from trio_gossip.codec.messages import Broadcast, Dead, Suspect
from trio_gossip.engine._anti_entropy.sessions import PushPullInitiator
from trio_gossip.engine._claims.rules import Claims
from trio_gossip.engine._messaging import lazy_push
from trio_gossip.engine._messaging.lazy_push import LazyPush
from trio_gossip.testing.checkers.delivery import HEAD_BYTES, is_whole, sealed

pytestmark = pytest.mark.long

breaks, CASES = breaking()


# -- large broadcasts ------------------------------------------------------------------


@breaks("announced-to-all")
def announcements_are_ignored(monkeypatch):
    monkeypatch.setattr(LazyPush, "announced", nothing)
    return "form work letters rest"


@breaks("announced-to-all")
def responses_are_dropped(monkeypatch):
    monkeypatch.setattr(LazyPush, "_on_response", nothing)
    return "form work letters time rest"


@breaks("memory-bounds")
def held_payloads_never_expire(monkeypatch):
    monkeypatch.setattr(lazy_push, "HOLD_SECONDS", 1e9)
    return "form letters rest time time"


# -- push/pull -------------------------------------------------------------------------


@breaks("join-outcome")
def a_join_completes_with_an_empty_result(monkeypatch):
    def make(original):
        def complete(self, exchange):
            if self._done is not None:
                self._done(0, None, None)

        return complete

    patch(monkeypatch, PushPullInitiator, "_complete", make)
    return "form"


# -- single inputs ----------------------------------------------------------------------


@breaks("delivered-whole")
def payloads_are_truncated(monkeypatch):
    encode = MESSAGE_ENCODERS[Broadcast]
    monkeypatch.setitem(
        MESSAGE_ENCODERS,
        Broadcast,
        lambda m: encode(Broadcast(m.origin, m.epoch, m.counter, m.payload[:-1])),
    )
    return "form work"


@breaks("verdict-has-cause")
def a_suspect_is_declared_dead_at_once(monkeypatch):
    def make(original):
        def accusation(self, claim, origin, tried=()):
            if isinstance(claim, Suspect):
                claim = Dead(claim.incarnation, claim.name, self._context.name)
            original(self, claim, origin)

        return accusation

    patch(monkeypatch, Claims, "accusation", make)
    return "form work ends"


@pytest.mark.parametrize(("name", "break_it"), CASES)
def test_a_broken_engine_is_noticed(name, break_it, monkeypatch):
    assert notices(name, break_it, monkeypatch)


# -- building blocks -------------------------------------------------------------------


def test_is_whole_detects_a_corrupted_payload():
    for size in (0, 1, HEAD_BYTES - 1):
        assert len(sealed(b"a mark", size)) == size
        assert is_whole(sealed(b"a mark", size)) is None
    for size in (HEAD_BYTES, HEAD_BYTES + 3, 300):
        payload = sealed(b"a mark", size)
        assert len(payload) == size
        assert is_whole(payload) is True
        assert is_whole(payload + b".") is False
    payload = sealed(b"a mark", 300)
    assert is_whole(payload[:-1]) is False
    assert is_whole(payload[:-1] + b"?") is False
    assert is_whole(b"of somebody else") is None


def test_different_marks_give_different_payloads():
    assert sealed(b"one", 60) != sealed(b"other", 60)
