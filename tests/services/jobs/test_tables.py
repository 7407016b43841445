"""The replication of job tables through messages that are cut short, late or repeated."""

import attrs
import pytest

from tests.services.jobs.boards import Boards
from tests.services.jobs.ranked import (
    BARE_ENGINE,
    CLAIMING,
    NAME,
    NEWS,
    OFFERING,
    PLAIN,
    RUNNING,
    Ranked,
)
from trio_gossip.services._jobs import tables
from trio_gossip.services._jobs.record import TOKEN_MAX, JobRecord
from trio_gossip.services._jobs.wire import DELETED, Row, encode, member_id, parse_untrusted

OFFER = Row(OFFERING, 0)


def altered(data, **changes):
    return encode(attrs.evolve(parse_untrusted(data), **changes))


def entries(board):
    """Return the names of the jobs of which a board has another member's entry."""
    return set(board.tables.by_job)


def claiming(names):
    """Return a world in which "a" has claimed the job, which no peer knows yet."""
    world = Ranked(names)
    job = world["a"].offer(PLAIN, world.now)
    world["a"].decide(world.now)
    world.talk(*names)
    world["a"].decide(world.now)
    assert job.claimed
    return world, job


@pytest.mark.parametrize(("flags", "token"), [(OFFERING, 7), (RUNNING, 7), (CLAIMING, 0)])
def test_a_peers_token_counts_as_used_unless_its_claim_is_still_waiting(flags, token):
    world = Ranked("ab")
    world.pose("b", flags, token=7)
    world.talk(*"ab")
    assert world["a"].records[NAME].token == token


def test_a_deletion_removes_one_entry_even_if_another_has_never_arrived():
    world = Ranked("ab")
    table = world["b"].tables
    table.write(b"kept", OFFER)
    table.write(b"deleted", OFFER)
    world.talk(*"ab")
    table.write(b"brief", OFFER)
    table.write(b"brief", DELETED)
    table.write(b"deleted", DELETED)
    world.talk(*"ab")
    assert entries(world["a"]) == {b"kept"}


def test_only_a_claimant_is_told_of_the_other_claimants():
    world = Ranked("abcd")
    world.pose("b", CLAIMING)
    world.pose("c", CLAIMING)
    world.talk(*"abc")
    assert parse_untrusted(world.message("a", "b")).rivals == [member_id(world.members["c"])]
    assert parse_untrusted(world.message("a", "d")).rivals == []


def test_a_first_message_has_no_entries_because_the_peer_would_ignore_them():
    world = Boards("a", "b")
    world.boards["a"].tables.write(NAME, OFFER)
    assert parse_untrusted(world.message("a", "b")).rows == []


def test_an_entry_and_its_record_take_exactly_the_room_that_they_need():
    world = Ranked("ab")
    world.pose("a", OFFERING)
    world["a"].tables.publish(NAME, NEWS)
    whole = world.message("a", "b")
    assert world.message("a", "b", len(whole)) == whole
    assert len(world.message("a", "b", len(whole) - 1)) < len(whole)


def test_a_message_of_an_earlier_session_does_not_bring_a_deleted_entry_back():
    world = Ranked("ab")
    world.pose("b", RUNNING)
    late = world.message("b", "a")
    world.show("b", "b")
    world["b"].tables.write(NAME, DELETED)
    world.show("b", "ab")
    world.deliver(world.message("b", "a"))
    world.deliver(late)
    assert entries(world["a"]) == set()


def test_a_new_session_removes_the_entries_that_were_deleted_in_between():
    world = Ranked("ab")
    world.pose("b", RUNNING)
    world.talk(*"ab")
    world.show("b", "b")
    world["b"].tables.write(NAME, DELETED)
    world["b"].tables.collect_tombstones()
    world.show("b", "ab")
    world.talk(*"ab")
    assert entries(world["a"]) == set()


def test_a_session_number_at_the_limit_does_not_break_the_replication():
    world = Ranked("ab")
    world.deliver(altered(world.message("b", "a"), your_session=2**64 - 1))
    world.deliver(altered(world.message("b", "a"), your_session=TOKEN_MAX))
    world.pose("a", OFFERING)
    world.talk(*"ab")
    assert entries(world["b"]) == {NAME}


@pytest.mark.parametrize("field", ["received", "complete"])
def test_an_acknowledgement_of_versions_to_come_neither_skips_them_nor_starts_a_job(field):
    world, job = claiming("ab")
    world.deliver(altered(world.message("b", "a"), **{field: 1000}))
    world["a"].decide(world.now)
    assert not job.is_running
    world.deliver(world.message("a", "b"))
    assert NAME in world["b"].tables.claimants


def test_a_repeated_message_does_not_undo_a_later_change():
    world = Ranked("ab")
    world["b"].tables.write(b"other", OFFER)
    world.pose("b", OFFERING)
    old = world.message("b", "a")
    world.pose("b", RUNNING)
    world.talk(*"ab")
    world.deliver(old)
    assert NAME in world["a"].tables.claimants


def test_changes_after_a_gap_are_not_acknowledged():
    world = Ranked("ab")
    world["b"].tables.write(b"first", OFFER)
    world["b"].tables.write(b"second", OFFER)
    world.deliver(altered(world.message("b", "a"), base=1, rows=[(b"second", OFFER)]))
    world.talk(*"ab")
    assert entries(world["a"]) == {b"first", b"second"}


def test_an_entry_beyond_the_limit_is_sent_again_when_there_is_room(monkeypatch):
    world = Ranked("ab")
    world["b"].tables.write(b"first", OFFER)
    world["b"].tables.write(b"second", OFFER)
    with monkeypatch.context() as patch:
        patch.setattr(tables, "ROWS_MAX", 1)
        world.talk(*"ab")
    assert entries(world["a"]) == {b"first"}
    world.talk(*"ab")
    assert entries(world["a"]) == {b"first", b"second"}


def test_a_job_does_not_start_on_an_acknowledgement_that_has_no_room_for_a_rival_claim():
    world, job = claiming("ab")
    world.deliver(world.message("a", "b"))
    without_entries = len(world.message("b", "a"))
    world.pose("b", CLAIMING)
    world.deliver(world.message("b", "a", without_entries))
    world["a"].decide(world.now)
    assert not job.is_running


@pytest.mark.parametrize("newer", ["stamp", "head"])
def test_an_overtaken_message_does_not_hide_a_reported_rival(newer):
    world, job = claiming("ac")
    world.deliver(world.message("a", "c"))
    overtaken = world.message("c", "a")
    if newer == "stamp":
        world.now += 0.001
    else:
        world["c"].tables.write(b"other", OFFER)
    world.deliver(altered(world.message("c", "a"), rivals=[b"1234"]))
    world.deliver(overtaken)
    world["a"].decide(world.now)
    assert not job.is_running


def test_an_overtaken_message_with_the_same_stamp_does_not_take_an_acknowledgement_back():
    world, job = claiming("ab")
    overtaken = world.message("b", "a")
    world.talk(*"ab")
    world.deliver(overtaken)
    world["a"].decide(world.now)
    assert job.is_running


def test_a_peer_whose_copy_lacks_only_a_detail_gets_the_record():
    world = Ranked("ab")
    world["a"].tables.learn(NAME, JobRecord(5, given_up=5))
    world["b"].tables.publish(NAME, JobRecord(5))
    world.talk(*"ab")
    assert world["b"].records[NAME].given_up == 5


def test_a_leaving_member_bequeaths_to_the_peers_that_a_rolling_deploy_replaces_last():
    world = Ranked("abc")
    for name in "zyxw":
        world.add(name)
        world.show_all(world.boards)
    world.change("w", **BARE_ENGINE)
    world["a"].tables.learn(NAME, NEWS)
    world["a"].set_readiness(is_open=False)
    for name in "bczyx":
        world.talk("a", name)
    assert [name for name in "bczyx" if world[name].records[NAME] == NEWS] == [*"zyx"]
