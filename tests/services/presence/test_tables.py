"""A replica's handling of late, repeated and faulty updates, and the size of the local log."""

import pickle

import pytest

from trio_gossip.services._presence.rooms import Rooms
from trio_gossip.services._presence.tables import EntryLog, PresenceReplica
from trio_gossip.services._presence.wire import EntryRow, Update

ANN = EntryRow(1, "room", "ann")
BOB = EntryRow(2, "room", "bob")
EVE = EntryRow(3, "room", "eve")


class Receiver:
    """A replica, with its rooms and the changes that watchers are told of."""

    def __init__(self):
        self.changes = []
        self.rooms = Rooms(self.changes.append)
        self.replica = PresenceReplica("a", self.rooms)

    def offer(self, *rows, upto, base=0, head=None, session=2, life=1):
        """Apply an update if it is accepted, and return who is listed."""
        update = Update(life, session, base, upto, head or upto, rows)
        if self.replica.accepts(update):
            self.replica.apply(update)
        return [each.who for each in self.rooms.list("room")]


@pytest.fixture
def receiver():
    """Return a receiver that has version 1 of session 2, which lists Ann."""
    receiver = Receiver()
    receiver.offer(ANN, upto=1)
    return receiver


@pytest.mark.parametrize(
    "header",
    [{"session": 1}, {"base": 2}, {"base": 1, "session": 3}, {"base": 1, "life": 2}],
    ids=["earlier session", "skips a change", "within a new session", "within a new process"],
)
def test_an_update_that_does_not_follow_on_changes_nothing(receiver, header):
    assert receiver.offer(EVE, upto=3, **header) == ["ann"]


@pytest.mark.parametrize("header", [{"session": 3}, {"session": 1, "life": 2}])
def test_a_new_session_or_process_replaces_the_entries(receiver, header):
    assert receiver.offer(BOB, upto=2, **header) == ["bob"]


def test_late_copies_of_updates_do_not_bring_back_a_removed_entry(receiver):
    receiver.offer(BOB, base=1, upto=2)
    receiver.offer(EntryRow(BOB.id), base=2, upto=3)
    receiver.offer(ANN, upto=1)
    assert receiver.offer(BOB, base=1, upto=2) == ["ann"]


def test_a_longer_but_older_update_does_not_list_an_entry_that_has_gone_since():
    receiver = Receiver()
    receiver.offer(BOB, upto=2, head=4)
    assert receiver.offer(ANN, BOB, EVE, upto=3) == ["bob", "eve"]


def test_an_entry_that_a_new_session_repeats_wakes_no_watcher(receiver):
    receiver.changes.clear()
    assert receiver.offer(ANN, upto=1, session=3) == ["ann"]
    assert receiver.changes == []


def test_another_entry_under_a_known_id_does_not_leave_the_first_in_its_room(receiver):
    assert receiver.offer(ANN._replace(who="mallory"), upto=1, session=3) == ["mallory"]


def test_the_log_does_not_grow_with_the_entries_that_have_come_and_gone():
    log = EntryLog()
    for _ in range(500):
        log.remove(log.add("room", "ann", b"").id)
        log.collect(log.head)
    assert len(pickle.dumps(log)) < 500
