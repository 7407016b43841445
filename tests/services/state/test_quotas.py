"""What a full replica still accepts, and what it refuses."""

import pytest

from tests.services.state.replicas import NOW, made, shown
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.services._state.records import Outcome, Record


def received(keys, key, value, *, writer="b"):
    return keys.receive(Record(writer, 1, 1, key, NOW << 16, value), now_ms=NOW)


def test_a_full_replica_accepts_an_overwrite(scope):
    keys = made("a", scope, records=1)
    for value in (b"old", b"new"):
        keys.set("k", value, now_ms=NOW)
    assert shown(keys) == {"k": b"new"}


@pytest.mark.parametrize("limit", ["records", "owner_records"])
def test_a_deleted_shared_key_does_not_reserve_room_for_its_return(limit):
    keys = made("a", **{limit: 1})
    keys.delete("gone", now_ms=NOW)
    keys.set("k", b"v", now_ms=NOW)
    with pytest.raises(LocalProtocolError, match="no room"):
        keys.set("gone", b"v", now_ms=NOW)


def test_overwriting_another_writers_key_counts_against_the_own_quota():
    keys = made("a", owner_records=1)
    received(keys, "theirs", b"v")
    keys.set("ours", b"v", now_ms=NOW)
    with pytest.raises(LocalProtocolError, match="written by a"):
        keys.set("theirs", b"v", now_ms=NOW)


def test_a_writer_that_is_over_its_quota_can_still_overwrite_its_keys():
    keys = made("a", owner_records=1)
    for key in "kl":
        received(keys, key, b"old", writer="a")
    keys.set("k", b"new", now_ms=NOW)
    assert shown(keys) == {"k": b"new", "l": b"old"}


def test_a_full_replica_remembers_the_deletion_of_a_shared_key_that_it_lacks():
    keys = made("a", records=1)
    keys.set("k", b"v", now_ms=NOW)
    assert received(keys, "other", None) is Outcome.STORED


def test_overwriting_one_key_does_not_grow_the_index_of_arrivals():
    keys = made("a")
    for _ in range(200):
        keys.set("k", b"v", now_ms=NOW)
    assert len(keys.slots._arrivals) < 100


def test_a_deleted_key_cannot_be_set_again_beyond_the_quota(scope):
    keys = made("a", scope, owner_records=1)
    keys.set("old", b"1", now_ms=NOW)
    keys.delete("old", now_ms=NOW)
    keys.set("new", b"1", now_ms=NOW)
    with pytest.raises(LocalProtocolError, match="1 records written by a"):
        keys.set("old", b"2", now_ms=NOW)
