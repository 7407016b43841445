"""A shared value is removed only by a newer record for the same key."""

import sys
from types import SimpleNamespace

import pytest

from tests.clocks import START
from tests.services.state.replicas import (
    COUNTS,
    LATER,
    NOW,
    compare,
    deliver_updates,
    made,
    shown,
)
from tests.services.state.shared_model import THIS, SharedModel
from tests.services.state.world import START_MS, StateWorld
from tests.tiers import slow
from trio_gossip.services._state.records import Outcome, Record, Scope
from trio_gossip.services._state.shared import CENTURY_MS, SharedStore
from trio_gossip.services._state.wire import (
    encode_update,
)

HOUR = 3_600_000


def set_and_delete(keys, names, now_ms=NOW):
    for key in names:
        keys.set(key, b"v", now_ms=now_ms)
        last = keys.delete(key, now_ms=now_ms)
    return last


def test_deletions_by_an_isolated_member_do_not_affect_other_keys():
    a, alone = made("a"), made("b")
    a.set("config", b"v", now_ms=NOW - 1)
    set_and_delete(alone, "k")
    assert alone.collect(now_ms=LATER) == 1
    compare(alone, a, is_new=True, now_ms=LATER)
    assert shown(a) == shown(alone) == {"config": b"v"}


@pytest.mark.parametrize(("further", "expected"), [("l", {}), ("lm", {"k": b"v"})])
def test_a_deleted_key_reappears_only_after_its_tombstone_is_collected(further, expected):
    a, away = made("a", deletions=2), made("b", deletions=2)
    a.set("k", b"v", now_ms=NOW)
    deliver_updates(a, away)
    set_and_delete(a, "k" + further)
    assert a.collect(now_ms=NOW + 999) == 0
    a.collect(now_ms=NOW + 241 * HOUR)
    compare(away, a, now_ms=NOW + 241 * HOUR)
    assert shown(a) == shown(away) == expected


@pytest.mark.parametrize("wrong", [-HOUR, HOUR])
def test_a_write_supersedes_the_value_its_writer_saw_despite_clock_skew(wrong):
    a, b = made("a"), made("b")
    for number, (writer, other, by) in enumerate([(a, b, wrong), (b, a, 0), (a, b, wrong)]):
        writer.set("k", b"%d" % number, now_ms=10 * HOUR + by)
        assert deliver_updates(writer, other, now_ms=10 * HOUR + wrong - by) == [Outcome.STORED]


def test_a_future_timestamp_does_not_affect_other_keys():
    a, b = made("a"), made("b")
    a.set("k", b"v", now_ms=NOW + HOUR)
    deliver_updates(a, b)
    assert b.set("l", b"v", now_ms=NOW).stamp >> 16 == NOW
    far = Record("a", 10, 2, "k", (NOW + CENTURY_MS + 1) << 16, None)
    assert b.receive(far, now_ms=NOW) is Outcome.REJECTED


def test_a_tombstone_from_a_slow_clock_is_not_the_next_to_be_collected():
    a, slow = made("a", deletions=4), made("b", deletions=4)
    a.set("k", b"v", now_ms=NOW)
    set_and_delete(a, "lmno", NOW + HOUR)
    compare(slow, a, now_ms=NOW + HOUR)
    slow.clock.last = 0
    deletion = slow.delete("k", now_ms=NOW)
    a.receive(deletion, now_ms=NOW + 2 * HOUR)
    assert a.slots.get(("", "k")) == deletion


def test_an_old_tombstone_deletes_a_value_that_is_older_still():
    keys = made("a")
    keys.set("k", b"v", now_ms=NOW - 1)
    keys.receive(Record("b", 10, 2, "k", NOW << 16, None), now_ms=LATER)
    assert shown(keys) == {}


def test_key_churn_keeps_only_the_newest_tombstones():
    a, b = (made(name, records=3, owner_records=1, deletions=3) for name in "ab")
    COUNTS.clear()
    set_and_delete(a, "klmnop")
    assert COUNTS["state_deletion_evicted"] == 3
    a.set("q", b"v", now_ms=NOW)
    deliver_updates(a, b)
    assert [key for _, key in a.slots.held] == [key for _, key in b.slots.held] == list("nopq")


def test_an_own_key_replicates_immediately_after_the_clock_is_set_back():
    world = StateWorld()
    for now, value in ((3600.0, b"meanwhile"), (100.0, b"after")):
        world.now = START + now
        world.write("a", "k", value)
        world.gossip("a", "b")
        assert world.get("b", "k") == value


def test_a_future_timestamp_is_logged_once_and_names_only_its_writer():
    world = StateWorld("abc")
    lines = []
    world.hosts["c"].remark = lambda _, text: lines.append(text)
    for minutes in range(0, 30, 5):
        world.now = START + 60.0 * minutes
        key = f"k{minutes}"
        record = Record("a", 10, minutes + 1, key, (START_MS + 3 * HOUR + minutes) << 16, b"v")
        for name in "bc":
            world.services[name].news_untrusted(encode_update(Scope.SHARED, record), "a")
        world.write("b", key, b"w", Scope.SHARED)
        world.gossip("b", "c")
        assert world.get("c", key, scope=Scope.SHARED) == b"w"
    (line,) = lines
    assert line.startswith("a wrote a shared key with a timestamp 3.0 hours ahead")


def test_a_tombstone_with_an_inherited_future_timestamp_is_not_reported():
    fast, honest, watcher = (made(name, deletions=4, tombstone_ms=HOUR) for name in "abc")
    blamed = set()
    watcher._ahead = lambda writer, _: blamed.add(writer)
    set_and_delete(fast, "lmno", NOW + 2 * HOUR)
    deliver_updates(fast, honest, watcher)
    assert set_and_delete(honest, "k").stamp >> 16 == NOW + 2 * HOUR
    deliver_updates(honest, watcher)
    assert blamed == {"a"}


def test_a_write_centuries_ahead_is_rewritten_after_a_clock_correction():
    a, b = made("a"), made("b")
    a.set("k", b"v", now_ms=NOW + 2 * CENTURY_MS)
    assert deliver_updates(a, b) == [Outcome.REJECTED]
    a.clock.rewind(NOW)
    a.on_clock_corrected(NOW)
    assert deliver_updates(a, b) == [Outcome.STORED]
    b.set("k", b"w", now_ms=NOW)
    deliver_updates(b, a)
    assert shown(a) == shown(b) == {"k": b"w"}


def test_a_long_value_is_not_kept_after_its_deletion():
    world = StateWorld()
    value = bytes(60_000)
    before = sys.getrefcount(value)
    world.write("a", "k", value, Scope.SHARED)
    world.write("a", "k", None, Scope.SHARED)
    world.shown.clear()
    assert sys.getrefcount(value) == before


# -- random histories ------------------------------------------------------------------------------


@pytest.mark.history(100, quick=0)
def test_no_key_is_lost_or_resurrected_despite_clock_skew_and_isolation(gossip_seed):
    assert not SharedModel(gossip_seed).run()


@pytest.mark.long
@pytest.mark.parametrize("limits", [{"deletions": 2}, slow({"records": 24, "owner_records": 8})])
@pytest.mark.history(1)
def test_collecting_tombstones_may_resurrect_keys_but_loses_none(gossip_seed, limits):
    seeds = range(gossip_seed, gossip_seed + 12)
    found = set().union(*(SharedModel(seed, **limits).run() for seed in seeds))
    if gossip_seed == 0:  # a soak's seeds may miss this rare case
        assert "late" in found, "the runs must include a collected tombstone"
    assert found <= {"early", "late"}


class InfersDeletions(SharedStore):
    """A flawed store that treats every value older than a forgotten deletion as deleted."""

    def _forget_oldest(self):
        super()._forget_oldest()
        for record in self.items():
            if record.stamp < self._forgotten_stamp:
                self.drop(("", record.key))


@pytest.mark.slow
def test_the_model_notices_a_store_that_infers_deletions():
    flawed = SimpleNamespace(**vars(THIS) | {"store": InfersDeletions})
    assert any("lost" in SharedModel(seed, (flawed,), deletions=8).run() for seed in range(10))
