"""A store counts as a member that was away, and its records sort as a member's do."""

import itertools
import random

import pytest

from tests.services.state.replicas import NOW, made
from tests.services.state.shared_model import SharedModel
from tests.tiers import slow
from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.store.table import Backlog, Table
from trio_gossip.services._state.records import Record
from trio_gossip.services._state.stored import decode_rows, encode_row
from trio_gossip.testing.kit.disk import MemoryFile


def test_rows_decode_to_their_records_and_sort_like_them():
    fields = itertools.product(["a", "a b", "ab", "é", "\U0001f600", "\uffee"], [1, 256], [1, 256])
    records = [
        Record(*dot, "k", stamp, value)
        for dot in fields
        for stamp in (1, 256, 2**63)
        for value in (None, b"")
    ]
    assert decode_rows(("k", encode_row(record)) for record in records) == records
    assert sorted(records, key=encode_row) == sorted(records, key=made("a").order)


def test_rows_that_no_member_can_have_written_are_omitted():
    wrong = [
        Record("\n", 1, 1, "k", 1, b""),
        Record("a", 0, 1, "k", 1, b""),
        Record("a", 1, 2**60, "k", 1, b""),
        Record("a", 1, 1, "k", 0, b""),
        Record("a", 1, 1, "", 1, b""),
        Record("a", 1, 1, "k", 1, bytes(65_537)),
    ]
    rows = [(record.key, encode_row(record)) for record in wrong]
    assert decode_rows([*rows, ("k", b""), ("k", b"\1" * 40), ("k", bytes(12))]) == []


@pytest.mark.parametrize("limits", [{"deletions": 100}, {"deletions": 5}, {"records": 25}])
def test_restoring_in_bulk_has_the_same_result_as_receiving(limits):
    rng = random.Random(0)
    records = [
        Record(rng.choice("abc"), 1, n, f"k{n}", rng.randrange(1, 9999), rng.choice([None, b"v"]))
        for n in range(1, 61)
    ]
    restored, received = made("a", **limits), made("a", **limits)
    for start in range(0, 60, 20):
        restored.restore(records[start : start + 20], now_ms=NOW)
    for record in records:
        received.receive(record, now_ms=NOW)

    def contents(keys):
        slots = keys.slots
        indexes = slots.use, slots.use_of, slots.deleted, [set(slots.of(it)) for it in "abc"]
        dump = [held.record for held in slots.after(0)]
        return keys.digest, keys.sums, keys.terms, keys.clock.last, dump, indexes

    assert contents(restored) == contents(received)


class StoredModel(SharedModel):
    """The model of shared keys, in which members restart from files. Two members share each file.

    What a member held at its last save counts as a copy, whatever the file really has.
    """

    def __init__(self, seed, **options):
        self._disks, self._files, self._saved = {}, {}, {}
        super().__init__(seed, **options)

    def _new_life(self, name):
        backlog = Backlog()
        life = super()._new_life(
            name,
            kept=lambda record: backlog.put("t", record.key, encode_row(record)),
            dropped=lambda record: backlog.remove("t", record.key, encode_row(record)),
        )
        disk = self._disks.setdefault(int(name[1:]) // 2, MemoryFile("gossip.db"))
        self._files[name] = StoreFile(disk, "", {"t": Table("t", self.merge, None, None)}), backlog
        self._read(name, life)
        if name in self._saved:
            life.deleted = dict(self._saved[name][1])
            self._check(life)
            life.deleted = {}
            self._check(life)
        return life

    merge = max

    def _read(self, name, life):
        is_last = False
        while not is_last:
            rows, is_last = self._files[name][0].read()
            life.keys.restore(decode_rows(rows.get("t", [])), now_ms=self.wall(name))

    def _save(self, name):
        (file, backlog), life = self._files[name], self.lives[name]
        self._read(name, life)
        self._check(life)
        assert file.write(backlog.take())
        self._saved[name] = life.shown(), dict(life.deleted)

    def _copies(self, but):
        return [*super()._copies(but), *(shown for shown, _ in self._saved.values())]

    def _faults(self):
        super()._faults()
        for name in self.names:
            if self.rng.random() < 0.3:
                self._save(name)
        if self.rng.random() < 0.03:  # all members stop, gracefully or not
            for name in self.names if self.rng.random() < 0.5 else ():
                self._save(name)
            self.in_flight.clear()
            for name in self.names:
                self._restart(name)


@pytest.mark.history(20, quick=0)
def test_restarts_from_files_neither_lose_nor_resurrect_a_key(gossip_seed):
    assert not StoredModel(gossip_seed).run(steps=120)


@pytest.mark.long
@pytest.mark.parametrize("limits", [slow({"deletions": 2}), {"records": 24, "owner_records": 8}])
@pytest.mark.history(1, first=16)
def test_a_file_may_resurrect_a_key_whose_tombstone_is_gone_but_loses_none(gossip_seed, limits):
    seeds = range(gossip_seed, gossip_seed + 10)
    found = set().union(*(StoredModel(seed, **limits).run() for seed in seeds))
    if gossip_seed == 16:  # a soak's seeds may miss this rare case
        assert "late" in found, "the runs must include a collected tombstone"
    assert found <= {"early", "late"}


class KeepsTheOlder(StoredModel):
    merge = min


class ReadsNothing(StoredModel):
    def _read(self, name, life):
        self._files[name][0].read()


@pytest.mark.slow
@pytest.mark.parametrize(("flawed", "broken"), [(KeepsTheOlder, "early"), (ReadsNothing, "lost")])
def test_the_model_notices_a_flawed_store(flawed, broken):
    assert any(broken in flawed(seed).run() for seed in range(10))
