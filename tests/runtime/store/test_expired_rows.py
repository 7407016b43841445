"""A start drops expired rows as it loads them, loses no live key, and brings no old value back."""

from contextlib import nullcontext
from random import Random

import pytest

from tests.runtime.store.scripted_keeper import saved_in
from trio_gossip._runtime.store import expiring_keys, file, table
from trio_gossip.services._expiring import replica
from trio_gossip.services._expiring.room import Limits
from trio_gossip.services._expiring.rows import keep_ms_of, value_of
from trio_gossip.testing.kit.disk import MemoryFile

START_MS = 1_000_000
SKEW_MS = 2000
EARLY_DROPS = 20
TTLS = {"brief": 5, "long": 60}


@pytest.fixture(autouse=True)
def _small_steps(monkeypatch):
    monkeypatch.setattr(file, "PAGE_ROWS_MAX", 4)
    monkeypatch.setattr(replica, "EXPIRED_MAX", 2)
    monkeypatch.setattr(expiring_keys, "EXPIRED_MAX", 2)
    monkeypatch.setattr(expiring_keys, "EARLY_DROPS_MAX", EARLY_DROPS)


class Process:
    """A real replica, backlog and file. It plays their mesh and keeper, one step at a time."""

    def __init__(self, location, now_ms, records_max=1000):
        self.now_ms = now_ms
        self.backlog = table.Backlog()
        keys = expiring_keys.ExpiringKeys(self)
        self.replica = replica.ExpiringReplica(
            "a",
            SKEW_MS,
            Limits(records_max, 10**6),
            nullcontext(),
            kept=keys.keep,
            dropped=keys.remove,
        )
        self.tables = {"expiring": keys.table(self)}
        self.file = file.StoreFile(location, "shop", self.tables)
        self.is_running = False

    def wall_ms(self):
        return self.now_ms

    def push(self):
        self.replica.take_changes()

    def loaded(self):
        """Start nothing, since the test takes the mesh's steps."""

    def read_page(self):
        """Load a page, and return whether it was the last. The process then runs."""
        load = self.tables["expiring"].load
        rows, is_last = self.file.read()
        load(rows.get("expiring", []), self.is_running)
        if is_last:
            self.is_running = True
            load([], True)
        return is_last

    def read_all(self):
        while not self.read_page():
            pass

    def save(self):
        """Save the backlog, and return its writes."""
        batch = self.backlog.take()
        assert self.file.write(batch)
        return batch.writes


def file_of(brief, long=0):
    """Return a store with keys of the map "brief", followed by keys of the map "long"."""
    location = MemoryFile("gossip.db")
    writer = Process(location, START_MS)
    writer.read_all()
    for name, count in (("brief", brief), ("long", long)):
        for key in range(count):
            writer.replica.write(f"{name}\0{key}", b"1", TTLS[name], TTLS[name], START_MS)
    writer.save()
    return location


def test_no_expired_row_outlasts_its_page():
    location = file_of(brief=16, long=1)
    process = Process(location, START_MS + 10_000)
    while not process.read_page():
        assert not process.replica.rows
    process.save()
    assert list(process.replica.rows) == list(saved_in(location)) == ["long\x000"]


def test_a_row_stays_while_a_slower_clock_may_need_it():
    process = Process(file_of(brief=8), START_MS + 5000 + SKEW_MS - 1)
    process.read_all()
    assert len(process.replica.rows) == 8


def test_a_live_key_gets_the_room_of_the_expired_rows_of_its_page():
    process = Process(file_of(brief=3, long=1), START_MS + 10_000, records_max=1)
    process.read_all()
    assert list(process.replica.rows) == ["long\x000"]


def test_a_running_member_leaves_the_dropping_to_its_mesh():
    process = Process(file_of(brief=8), START_MS + 10_000)
    process.is_running = True
    process.read_all()
    assert len(process.replica.rows) == 8


@pytest.mark.parametrize(("further", "skipped"), [(4, 0), (5, 1)])
def test_early_drops_are_bounded_and_take_no_room_from_later_ones(monkeypatch, further, skipped):
    monkeypatch.setattr(table, "REMOVALS_MAX", 4)
    location = file_of(brief=EARLY_DROPS + further)
    process = Process(location, START_MS + 10_000)
    process.read_all()
    assert len(process.replica.rows) == further
    for _ in range(further):
        process.replica.collect(process.now_ms)
    process.save()
    assert process.backlog.skipped == len(saved_in(location)) == skipped


@pytest.mark.long
@pytest.mark.parametrize("clock_error_ms", [0, SKEW_MS // 2, 20_000])
@pytest.mark.history(8)
def test_processes_that_share_a_file_read_the_newest_saved_value(gossip_seed, clock_error_ms):
    random = Random(gossip_seed)
    location = file_of(brief=0)
    now_ms = START_MS
    fastest_ms = now_ms
    processes = [Process(location, now_ms) for _ in range(3)]
    newest = {}
    for step in range(1000):
        now_ms += 15_000 if random.random() < 0.01 else random.randrange(100)
        index = random.randrange(len(processes))
        if random.random() < 0.04:  # a kill, which loses the backlog
            processes[index] = Process(location, now_ms)
        process = processes[index]
        process.now_ms = now_ms + random.randint(-clock_error_ms, clock_error_ms)
        fastest_ms = max(fastest_ms, process.now_ms)

        action = random.choice(["read", "write", "write", "collect", "save"])
        if action == "read" or not process.is_running:
            if process.read_page():
                check_values(process, newest, fastest_ms)
        elif action == "write":
            name = random.choice(list(TTLS))
            slot = f"{name}\0{random.randrange(12)}"
            value = None if random.random() < 0.2 else b"%d" % step
            ttl = random.uniform(1, TTLS[name])
            process.replica.write(slot, value, ttl, TTLS[name], process.now_ms)
        elif action == "collect":
            process.replica.collect(process.now_ms)
        else:
            for (_, slot), row in process.save():
                newest[slot] = max(row, newest.get(slot, b""))
        assert process.backlog.skipped == 0


def check_values(process, newest, fastest_ms):
    """Compare a process that has read the whole file with the newest rows that were ever saved."""
    now_ms = process.now_ms
    for slot, row in newest.items():
        held = process.replica.rows.get(slot)
        has_unsaved_write = held is not None and held > row
        # This needs two clocks that differ by more than the skew, where keys may end early.
        may_be_dropped_early = now_ms < keep_ms_of(row) <= fastest_ms - SKEW_MS
        if not has_unsaved_write and not may_be_dropped_early:
            assert value_of(held, now_ms) == value_of(row, now_ms)
