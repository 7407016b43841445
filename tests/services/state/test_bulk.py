"""A dump that is stored in bulk has the same effects as one that is stored record by record."""

from collections import Counter
from random import Random

import pytest

from tests.services.state.replicas import compare, made
from trio_gossip.engine._changelog import CHANGES_MAX, ChangeLog
from trio_gossip.services._state.reconcile import Comparison
from trio_gossip.services._state.records import HybridClock, Record, Scope, StateLimits
from trio_gossip.services._state.shared import CENTURY_MS, REMEMBERED_MS, SharedStore
from trio_gossip.services._state.wire import Chunk, encode_chunk

START = 100 * REMEMBERED_MS
SKEW_MS = 60_000
LIFE_MS = 5000
CALLBACKS = ("changed", "ahead", "full", "increment", "kept", "dropped", "aside_replaced")
RIVALRIES = ("lost", "won")


class Newcomer:
    """A replica that is fetching a dump, with every call that it has made to its collaborators."""

    def __init__(self, limits, aside, *, may_use_bulk):
        self.calls = []
        self.paths = Counter()
        self.notified_digest = 0
        callbacks = {name: self._recorder(name) for name in CALLBACKS + RIVALRIES}
        clock = HybridClock(SKEW_MS)
        self.keys = SharedStore(
            "a", 10, rng=Random(1), clock=clock, limits=limits, counted=self._counted, **callbacks
        )
        self.keys.aside.update(aside)
        self.comparison = Comparison(self.keys, is_new=True)
        try_bulk = self.keys.try_receive_all

        def spy(records, *, now_ms):
            is_stored = may_use_bulk and try_bulk(records, now_ms=now_ms)
            self.paths[is_stored, all(record.is_live for record in records)] += 1
            return is_stored

        self.keys.try_receive_all = spy

    def _recorder(self, name):
        return lambda *arguments: self.calls.append((name, arguments))

    def _counted(self, _):
        self.notified_digest = self.keys.digest

    def everything(self):
        """Return all fields, so that one that is added later is compared too."""
        keys = self.keys
        slots = {name: ordered(value) for name, value in vars(keys.slots).items()}
        # The paths compact this index at different times, which ``after`` hides.
        del slots["_arrivals"], slots["_arrived"]
        return {
            **{name: ordered(value) for name, value in vars(keys).items() if not callable(value)},
            "slots": slots,
            "dump": list(keys.slots.after(0)),
            "log": contents(keys.log),
            "clock": keys.clock.last,
            "rng": keys.rng.getstate(),
            "comparison": vars(self.comparison) | {"_keys": None},
            "calls": self.calls,
            "notified": self.notified_digest,
        }


def ordered(value):
    return list(value.items()) if isinstance(value, dict) else value


def contents(log):
    return list(log._terms.items()), log._names


def random_chunk(rng, now_ms, first_version):
    """Return records of which most chunks have at most one oddity, so that each is decisive."""
    deleted_share = rng.choice([0, 0, 0.2, 0.9])
    oddity = rng.choice([None, None, "rival", "old", "ahead"])
    records = []
    for version in range(first_version, first_version + rng.randrange(12)):
        key = f"é{version}"
        offset_ms = -rng.randrange(1000)
        if rng.random() < 0.3:
            if oddity == "rival":
                key = f"é{rng.randrange(1, version + 1)}"
            elif oddity == "old":
                offset_ms = -rng.choice([LIFE_MS, REMEMBERED_MS]) + rng.randrange(-1500, 1500)
            elif oddity == "ahead":
                offset_ms = rng.choice([SKEW_MS, SKEW_MS + 1, 2 * CENTURY_MS])
        value = None if rng.random() < deleted_share else bytes(rng.randrange(20))
        stamp = ((now_ms + offset_ms) << 16) + rng.randrange(3)
        records.append(Record(rng.choice("abc"), 10, version, key, stamp, value))
    return tuple(records)


def run_both(seed):
    """Give both paths one random history; return how often each path took which kind of chunk."""
    rng = Random(seed)
    limits = StateLimits(
        records=rng.choice([8, 20, 1000]),
        bytes=rng.choice([150, 10**6]),
        owner_records=rng.choice([2, 1000]),
        owner_bytes=rng.choice([20, 10**6]),
        deletions=rng.choice([0, 1, 3, 1000]),
        tombstone_ms=LIFE_MS,
        clock_skew_ms=SKEW_MS,
    )
    aside = {key: Record("c", 1, 1, key, 1, b"aside") for key in ("é2", "é15")}
    bulk = Newcomer(limits, aside, may_use_bulk=True)
    single = Newcomer(limits, aside, may_use_bulk=False)
    now_ms = START
    version = 1
    for cursor in range(1, 9):
        now_ms += rng.choice([0, 0, 500, LIFE_MS, REMEMBERED_MS])
        records = random_chunk(rng, now_ms, version)
        version += len(records)
        response = encode_chunk(Chunk(Scope.SHARED, 7, cursor, records, cursor == 8))
        deletes_next_key = rng.random() < 0.2
        collects = rng.random() < 0.5
        for each in (bulk, single):
            each.comparison.handle_response(response, now_ms=now_ms)
        assert bulk.everything() == single.everything(), f"seed {seed}, chunk {cursor}"
        for each in (bulk, single):
            if deletes_next_key:  # its tombstone may be gone when the dump brings the key
                each.keys.delete(f"é{version}", now_ms=now_ms)
            if collects:
                each.keys.collect(now_ms=now_ms + 2 * LIFE_MS)
    return bulk.paths


@pytest.mark.parametrize("seeds", [range(3), pytest.param(range(3, 100), marks=pytest.mark.long)])
def test_both_paths_have_the_same_effects(seeds):
    paths = sum(map(run_both, seeds), Counter())
    assert len(paths) == 4, "each path must get chunks with and without tombstones"


@pytest.mark.parametrize("known", [None, 0, CHANGES_MAX - 1, CHANGES_MAX + 50])
def test_the_log_of_a_long_chunk_equals_that_of_its_records(known):
    names = [f"k{number}" for number in range(CHANGES_MAX + 100)]
    terms = range(1000, 1000 + len(names))
    bulk, single = ChangeLog(), ChangeLog()
    for log in (bulk, single):
        log.record("other" if known is None else names[known], 7, 0)
    bulk.record_new(names, terms)
    for name, term in zip(names, terms, strict=True):
        single.record(name, 0, term)
    assert contents(bulk) == contents(single)


def test_a_newcomer_decides_on_no_single_record_of_an_ordinary_dump(monkeypatch):
    source, newcomer = made("a", deletions=10), made("b", deletions=10)
    for number in range(20):
        source.set(f"k{number}", b"v", now_ms=START)
    source.delete("k3", now_ms=START)
    monkeypatch.setattr(newcomer, "receive", None)
    learned, _ = compare(newcomer, source, is_new=True, now_ms=START, chunk_bytes=500)
    assert (len(learned), newcomer.digest) == (20, source.digest)
