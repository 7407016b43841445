"""Which rejected records a replica reports, and with which setting."""

import random

import pytest

from tests.services.state.model import STORES
from tests.services.state.replicas import NOW
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.services._state.records import HybridClock, Outcome, Record, Scope, StateLimits


def watched(scope, **limits):
    """Return a replica, and the list of the settings and values that it reports."""
    reported = []
    keys = STORES[scope](
        "a",
        10,
        rng=random.Random(1),
        clock=HybridClock(60_000),
        limits=StateLimits(**limits),
        full=lambda limit: reported.append((limit.setting, limit.value)),
    )
    return keys, reported


def record(version, value=b"value"):
    return Record("b", 1, version, f"k{version}", (NOW << 16) + version, value)


@pytest.mark.parametrize(("unit", "value"), [("records", 1), ("bytes", 10)])
def test_a_dropped_write_is_reported_with_the_setting_that_is_in_the_way(scope, unit, value):
    keys, reported = watched(scope, **{unit: value})
    assert keys.receive(record(1), now_ms=NOW) is Outcome.STORED
    assert reported == []
    assert keys.receive(record(2), now_ms=NOW) is Outcome.REJECTED
    assert reported == [(f"state_{unit}_max", value)]


@pytest.mark.parametrize("quota", [{"owner_records": 1}, {"owner_bytes": 7}])
def test_one_writers_quota_is_not_reported_even_if_tombstones_fill_the_rest(quota):
    keys, reported = watched(Scope.STATE, records=3, **quota)
    for stored in (record(1, None), record(2), record(3)):
        assert keys.receive(stored, now_ms=NOW) is Outcome.STORED
    assert keys.receive(record(4), now_ms=NOW) is Outcome.REJECTED
    assert reported == []


def test_a_dropped_deletion_of_a_missing_key_is_not_reported():
    keys, reported = watched(Scope.STATE, records=1)
    keys.receive(record(1), now_ms=NOW)
    assert keys.receive(record(2, None), now_ms=NOW) is Outcome.REJECTED
    assert reported == []


def test_a_local_write_that_raises_is_not_reported(scope):
    keys, reported = watched(scope, records=1)
    keys.set("first", b"", now_ms=NOW)
    with pytest.raises(LocalProtocolError, match="the limit is 1 records for all members"):
        keys.set("second", b"", now_ms=NOW)
    assert reported == []


def test_keys_of_the_store_are_not_reported_as_writes_of_others():
    keys, reported = watched(Scope.SHARED, records=1)
    assert keys.restore([record(1), record(2)], now_ms=NOW) == 1
    assert reported == []
    keys.receive(record(3), now_ms=NOW)
    assert reported == [("state_records_max", 1)]
