"""An owner and its peers reach equal digests when only the peers hold one of its tombstones."""

import attrs
import pytest

from tests.services.state.replicas import LATER, NOW, compare, deliver_updates, made, shown
from trio_gossip.services._state.own import DELETED_SHARES
from trio_gossip.services._state.records import Outcome, Scope

AHEAD = NOW + 17 * 3_600_000


@pytest.fixture(params=["owner", "peer"])
def reconcile(request):
    """Return a function that compares two stores, with either of them as the initiator."""

    def run(owner, peer, now_ms):
        compare(*((owner, peer) if request.param == "owner" else (peer, owner)), now_ms=now_ms)
        deliver_updates(owner, peer, now_ms=now_ms)

    return run


def after_a_deletion():
    """Return an owner and a peer that both hold a value and a later tombstone."""
    owner, peer = made("a", Scope.STATE), made("b", Scope.STATE)
    owner.set("kept", b"v", now_ms=NOW)
    owner.set("gone", b"v", now_ms=NOW)
    owner.delete("gone", now_ms=NOW)
    deliver_updates(owner, peer)
    return owner, peer


@pytest.mark.parametrize("now_ms", [NOW, LATER], ids=["tombstone", "horizon"])
def test_an_owner_recovers_a_deletion_that_it_dropped_while_its_clock_was_ahead(reconcile, now_ms):
    owner, peer = after_a_deletion()
    assert owner.collect(now_ms=AHEAD) == 1
    owner.on_clock_corrected(NOW)
    peer.collect(now_ms=now_ms)
    before = peer.digest
    reconcile(owner, peer, now_ms)
    assert owner.digest == peer.digest == before, "the peer must not have to change"
    for keys in (owner, peer):
        keys.collect(now_ms=LATER)
    assert owner.digest == peer.digest
    assert shown(owner) == shown(peer) == {"kept": b"v"}


def test_an_owner_adopts_the_horizon_of_a_deletion_that_it_had_overwritten(reconcile):
    owner, peer = after_a_deletion()
    owner.set("gone", b"back", now_ms=LATER - 1)
    peer.collect(now_ms=LATER)
    deliver_updates(owner, peer, now_ms=LATER)
    reconcile(owner, peer, LATER)
    assert owner.digest == peer.digest
    assert shown(owner) == shown(peer) == {"kept": b"v", "gone": b"back"}


@pytest.mark.parametrize("gen", [9, 11], ids=["clock set back", "later"])
@pytest.mark.parametrize("now_ms", [NOW, LATER], ids=["tombstone", "horizon"])
def test_a_restarted_owner_without_keys_ends_its_previous_deletions(reconcile, gen, now_ms):
    previous, peer = after_a_deletion()
    previous.delete("kept", now_ms=NOW)
    deliver_updates(previous, peer)
    peer.collect(now_ms=now_ms)
    owner = made("a", Scope.STATE, gen)
    reconcile(owner, peer, now_ms)
    assert owner.digest == peer.digest
    assert [record.gen for record in peer.terms.values()] == [owner.gen], "one write is enough"
    assert shown(owner) == shown(peer) == {}


@pytest.mark.parametrize("now_ms", [NOW, LATER], ids=["tombstone", "horizon"])
def test_an_adopted_deletion_removes_no_value_of_the_owner(now_ms):
    owner, peer = after_a_deletion()
    inferred = attrs.evolve(peer.slots.get(("a", "gone")), key="kept")
    assert owner.receive(inferred, now_ms=now_ms) is Outcome.KNOWN, "it must not be gossiped"
    peer.receive(inferred, now_ms=now_ms)
    assert (shown(owner), shown(peer)) == ({"kept": b"v"}, {})
    deliver_updates(owner, peer, now_ms=now_ms)
    assert shown(peer) == {"kept": b"v"}


def test_a_stale_value_stays_deleted_after_its_tombstone_was_dropped_and_adopted(reconcile):
    owner, peer, away = (made(name, Scope.STATE) for name in "abc")
    owner.set("gone", b"v", now_ms=NOW)
    deliver_updates(owner, peer, away)
    owner.delete("gone", now_ms=NOW)
    deliver_updates(owner, peer)
    owner.collect(now_ms=AHEAD)
    owner.on_clock_corrected(NOW)
    peer.collect(now_ms=LATER)
    for other in (peer, away, peer):
        reconcile(owner, other, LATER)
    assert shown(owner) == shown(peer) == shown(away) == {}


def test_tombstones_from_the_future_stay_bounded_although_they_do_not_expire():
    owner, peer = (made(name, Scope.STATE, owner_records=4) for name in "ab")
    for number in range(100):
        owner.set(f"k{number}", b"v", now_ms=AHEAD)
        owner.delete(f"k{number}", now_ms=AHEAD)
        assert deliver_updates(owner, peer) == [Outcome.STORED] * 2
    assert 0 < len(peer.slots.held) <= 4 * DELETED_SHARES
    assert shown(peer) == {}
