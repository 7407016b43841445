"""Shared records that have expired, or come from a wrong clock."""

from random import Random

import pytest

from tests.services.state.replicas import LATER, NOW, deliver_updates, made, shown
from tests.services.state.scripted import ScriptedMember, record
from trio_gossip.services._state.records import RANDOM_BITS, HybridClock, Outcome, Record, Scope
from trio_gossip.services._state.shared import CENTURY_MS, REMEMBERED_MS, SharedStore
from trio_gossip.services._state.wire import Announced

DELETION = Record("b", 1, 9, "gone", NOW << 16, None)
DAY_MS = 86_400_000


@pytest.mark.parametrize(("now_ms", "outcome"), [(NOW, Outcome.STORED), (LATER, Outcome.KNOWN)])
def test_a_tombstone_is_gossiped_further_unless_it_has_expired(now_ms, outcome):
    assert made("a").receive(DELETION, now_ms=now_ms) is outcome


def test_a_duplicate_is_not_reported_as_a_value_that_has_lost():
    losers = []
    keys = SharedStore(
        "a",
        10,
        rng=Random(1),
        clock=HybridClock(60_000),
        lost=lambda loser, _: losers.append(loser),
    )
    older, newer = (keys.set("k", value, now_ms=NOW) for value in (b"old", b"new"))
    for each in (newer, older):
        keys.receive(each, now_ms=NOW)
    assert losers == [older]


@pytest.mark.parametrize(
    ("writer", "version", "is_lacking"), [("b", 5, False), ("b", 6, True), ("a", 1, True)]
)
def test_a_long_value_is_fetched_unless_its_writers_later_one_is_held(writer, version, is_lacking):
    keys = made("c")
    keys.receive(Record("b", 1, 5, "k", NOW << 16, b"v"), now_ms=NOW)
    assert keys.lacks(Announced(Scope.SHARED, writer, 1, version, "k")) is is_lacking


def test_a_key_that_a_file_has_from_centuries_ahead_is_kept_and_reaches_the_peers():
    keys, peer = made("a"), made("b")
    absurd = Record("c", 1, 1, "k", (NOW + 2 * CENTURY_MS) << 16, b"v")
    assert keys.restore([absurd], now_ms=NOW) == 0
    deliver_updates(keys, peer)
    assert shown(keys) == shown(peer) == {"k": b"v"}


@pytest.mark.parametrize(("ahead_ms", "is_kept"), [(0, True), (DAY_MS, False)])
def test_a_clock_correction_replaces_only_a_future_generation(ahead_ms, is_kept):
    gen = (NOW + ahead_ms) << RANDOM_BITS
    keys = made("a", gen=gen)
    keys.on_clock_corrected(NOW)
    assert (keys.set("k", b"v", now_ms=NOW).gen == gen) is is_kept


@pytest.mark.parametrize(
    ("value", "deletions", "is_blamed"),
    [
        pytest.param(None, 2, False, id="a tombstone among many"),
        pytest.param(None, 100, True, id="a tombstone among few"),
        pytest.param(b"v", 2, True, id="a value"),
    ],
)
def test_a_writer_is_blamed_for_a_future_timestamp_unless_it_had_to_exceed_one(
    value, deletions, is_blamed
):
    member = ScriptedMember("b", "c", deletions=deletions)
    member.hear(record("first", None, ms=DAY_MS, writer="b"))
    member.hear(record("second", value, ms=DAY_MS + 1, writer="c"))
    assert ("stamp of c" in member.remarks) is is_blamed


@pytest.mark.parametrize(("days", "kept"), [(9, 4), (11, 2)])
def test_a_bare_engine_does_not_shorten_the_memory_of_deletions(days, kept):
    member = ScriptedMember("b", deletions=2)
    member.bare_engines = {"b"}
    for key in "klmn":
        member.write(key, None)
    for _ in range(days):
        member.wall_ms += DAY_MS
        member.world.now += DAY_MS / 1000
        member.state.handle_timeout()
    assert len(member.state.shared.slots.deleted) == kept


def after_a_forgotten_deletion(ahead_ms):
    """Return a member that has deleted a key and dropped its tombstone, with its clock ahead."""
    member = ScriptedMember("b", deletions=0)
    member.wall_ms += ahead_ms
    member.write("key", None)
    member.wall_ms += 2 * REMEMBERED_MS
    member.state.handle_timeout()
    return member


def test_a_per_member_key_is_not_taken_for_the_deleted_shared_key_of_its_name():
    member = after_a_forgotten_deletion(0)
    member.hear(record("key"), Scope.STATE)
    assert member.counters["state_returned"] == 0
    member.hear(record("key"), Scope.SHARED)
    assert member.counters["state_returned"] == 1


def test_a_deletion_from_centuries_ahead_does_not_make_the_gossip_of_its_key_suspect():
    member = after_a_forgotten_deletion(2 * CENTURY_MS)
    member.wall_ms -= 2 * CENTURY_MS
    member.state.clock_set()
    member.hear(record("key", ms=3 * REMEMBERED_MS))
    assert member.counters["state_returned"] == 0
