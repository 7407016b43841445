"""Per-member records that arrive out of order, or after their tombstone was dropped."""

import pytest

from tests.services.state.replicas import LATER, NOW, deliver_updates, made, shown
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.services._state import own
from trio_gossip.services._state.records import Outcome, Record, Scope
from trio_gossip.services._state.wire import Announced

GEN = 10


def written(version, key, value=b"v", *, ms=NOW, gen=GEN):
    """Return a record of the owner a."""
    return Record("a", gen, version, key, ms << 16, value)


def holding(*records, **limits):
    """Return the replica of a peer that has received records, and dropped expired tombstones."""
    peer = made("b", Scope.STATE, **limits)
    for record in records:
        peer.receive(record, now_ms=LATER)
    return peer


def gossip(keys):
    return [(record.key, record.value) for record in keys.drain_updates()]


def test_an_owner_at_its_quota_can_replace_all_keys_although_the_deletions_arrive_last():
    owner, peer = (made(name, Scope.STATE, owner_records=2) for name in "ab")
    values = [owner.set(key, b"v", now_ms=NOW) for key in "kl"]
    deletions = [owner.delete(key, now_ms=NOW) for key in "kl"]
    values += [owner.set(key, b"v", now_ms=NOW) for key in "mn"]
    for record in values + deletions:
        peer.receive(record, now_ms=NOW)
    assert shown(peer) == shown(owner)


def test_an_owner_cannot_take_more_than_twice_its_quota_at_a_peer():
    records = [written(version, f"k{version}") for version in range(1, 6)]
    assert len(shown(holding(*records, owner_records=2))) == 4


def test_a_refused_write_drops_no_tombstone():
    owner = made("a", Scope.STATE, owner_records=1)
    owner.set("gone", b"v", now_ms=NOW)
    owner.delete("gone", now_ms=NOW)
    owner.set("kept", b"v", now_ms=NOW)
    before = owner.digest
    with pytest.raises(LocalProtocolError, match="no room"):
        owner.set("more", b"v", now_ms=NOW)
    assert owner.digest == before


def test_a_long_record_from_before_the_owners_restart_is_not_fetched():
    peer = holding(written(1, "new"))
    assert not peer.lacks(Announced(Scope.STATE, "a", GEN - 1, 1, "old"))


def test_a_late_value_is_answered_with_a_deletion_but_a_late_tombstone_is_not():
    peer = holding(written(9, "horizon", None))
    peer.receive(written(1, "value"), now_ms=NOW)
    peer.receive(written(2, "tombstone", None), now_ms=NOW)
    assert gossip(peer) == [("value", None)]


def test_a_late_value_that_replaces_an_older_one_was_not_deleted():
    peer = holding(written(1, "k", b"old"), written(9, "horizon", None))
    peer.receive(written(2, "k", b"new"), now_ms=LATER)
    assert shown(peer) == {"k": b"new"}


def test_an_earlier_tombstone_of_its_key_does_not_let_a_late_value_back_in():
    peer = holding(written(1, "k", None, ms=LATER), written(9, "horizon", None))
    peer.receive(written(2, "k"), now_ms=LATER)
    assert shown(peer) == {}


def test_a_value_that_lacked_room_is_not_taken_for_deleted_until_it_has_been_stored():
    waiting = written(2, "waiting")
    peer = holding(written(1, "first"), waiting, written(3, "first", None), records=1)
    assert peer.receive(waiting, now_ms=LATER) is Outcome.STORED
    peer.receive(written(4, "waiting", None), now_ms=LATER)
    peer.receive(waiting, now_ms=LATER)
    assert shown(peer) == {}


@pytest.mark.parametrize("tombstone", ["expired", "stored", "late"])
def test_a_value_that_lacked_room_does_not_come_back_after_its_deletion(tombstone):
    waiting = written(2, "k")
    horizon = written(9 if tombstone == "late" else 3, "first", None)
    deletion = written(4, "k", None, ms=NOW if tombstone == "expired" else LATER)
    peer = holding(written(1, "first"), waiting, horizon, deletion, records=1)
    peer.collect(now_ms=LATER + 1000)
    peer.receive(waiting, now_ms=LATER + 1000)
    assert shown(peer) == {}


def test_a_deletion_spares_the_later_value_of_its_key_that_lacked_room():
    old = written(2, "k", b"old")
    new = written(4, "k", b"new")
    deletions = [written(3, "k", None), written(9, "first", None)]
    peer = holding(written(1, "first"), old, new, *deletions, records=1)
    assert peer.receive(old, now_ms=LATER) is Outcome.KNOWN
    assert peer.receive(new, now_ms=LATER) is Outcome.STORED


@pytest.mark.parametrize("versions", [(2, 3), (3, 2)])
def test_neither_of_two_values_of_a_key_that_lacked_room_is_taken_for_deleted(versions):
    waiting = [written(version, "k") for version in versions]
    peer = holding(written(1, "first"), *waiting, written(9, "first", None), records=1)
    assert peer.receive(waiting[0], now_ms=LATER) is Outcome.STORED


def test_a_full_member_does_not_tell_its_peers_that_a_rejected_value_is_deleted():
    rejected = written(2, "k")
    peer = holding(written(1, "first"), rejected, written(9, "other", None), records=1)
    assert peer.receive(rejected, now_ms=LATER) is Outcome.REJECTED
    assert peer.newer(rejected) is None
    assert not peer.newer(written(3, "other")).is_live


def test_deletions_of_other_keys_do_not_evict_a_value_that_lacked_room(monkeypatch):
    monkeypatch.setattr(own, "WAITING_MAX", 1)
    waiting = written(2, "k")
    peer = holding(written(1, "first"), waiting, written(3, "first", None), records=1)
    assert peer.receive(waiting, now_ms=LATER) is Outcome.STORED


def test_a_member_does_not_tell_its_peers_that_an_old_value_which_it_holds_is_deleted():
    value = written(1, "k")
    peer = holding(value, written(9, "horizon", None))
    assert peer.newer(value) is None


def test_a_late_tombstone_is_not_corrected_with_another():
    peer = holding(written(9, "horizon", None))
    assert peer.newer(written(1, "k", None)) is None


def test_the_expiry_of_a_tombstone_spares_the_value_that_has_replaced_it():
    owner = made("a", Scope.STATE)
    owner.set("k", b"old", now_ms=NOW)
    owner.delete("k", now_ms=NOW)
    owner.set("k", b"new", now_ms=NOW)
    owner.collect(now_ms=LATER)
    assert shown(owner) == {"k": b"new"}


def test_a_second_deletion_of_a_key_is_remembered_for_the_full_time():
    owner = made("a", Scope.STATE)
    for now_ms in (NOW, LATER):
        owner.set("k", b"v", now_ms=now_ms)
        owner.delete("k", now_ms=now_ms)
    assert owner.collect(now_ms=LATER) == 0


# -- records in the own name -----------------------------------------------------------------------


def test_an_owner_deletes_a_value_again_whose_tombstone_it_has_dropped():
    owner, peer = (made(name, Scope.STATE) for name in "ab")
    value = owner.set("k", b"v", now_ms=NOW)
    deliver_updates(owner, peer)
    owner.delete("k", now_ms=NOW)
    owner.drain_updates()
    owner.collect(now_ms=LATER)
    owner.receive(value, now_ms=LATER)
    deliver_updates(owner, peer, now_ms=LATER)
    assert shown(peer) == {}


def test_a_forged_tombstone_removes_no_value_while_a_new_generation_is_held_back():
    owner = made("a", Scope.STATE)
    owner.set("k", b"v", now_ms=NOW)
    for _ in range(2):
        owner.receive(written(99, "k", None, gen=owner.gen), now_ms=NOW)
    assert shown(owner) == {"k": b"v"}


def test_an_owner_writes_no_tombstone_if_its_keys_announce_the_new_generation():
    owner = made("a", Scope.STATE)
    owner.set("k", b"v", now_ms=NOW)
    owner.drain_updates()
    owner.receive(written(1, "gone", None, gen=GEN + 1), now_ms=NOW)
    assert gossip(owner) == [("k", b"v")]


def test_an_owner_without_records_adopts_its_own_tombstone_and_writes_no_other():
    owner = made("a", Scope.STATE)
    owner.set("k", b"v", now_ms=NOW)
    deletion = owner.delete("k", now_ms=NOW)
    owner.drain_updates()
    owner.collect(now_ms=LATER)
    owner.on_clock_corrected(NOW)
    owner.receive(deletion, now_ms=NOW)
    assert gossip(owner) == []
