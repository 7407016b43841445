"""State reconciliation terminates and stays within its bounds, whatever a peer responds."""

import pytest

from tests.clocks import START
from tests.services.state.world import START_MS, StateWorld
from trio_gossip._model.errors import RemoteProtocolError
from trio_gossip.services._state import rate_limit
from trio_gossip.services._state.plane import COMPARED_MAX, HELD_SECONDS
from trio_gossip.services._state.reconcile import CHUNK_BYTES, answer_dump
from trio_gossip.services._state.records import Record, Scope
from trio_gossip.services._state.wire import (
    Chunk,
    DumpRequest,
    encode_chunk,
    encode_dump_request,
)
from trio_gossip.services.base import RequestRefusedError


def test_a_comparison_reports_whether_it_found_differences(scope):
    world = StateWorld()
    world.write("a", "k", b"v", scope)
    found = [world.start_reconcile(*pair, scope) for pair in ("ba",) if not world.settle()]
    world.settle()
    found.append(world.start_reconcile("b", "a", scope))
    world.settle()
    assert found == [[True], [False]]
    assert world.hosts["b"].counters["state_exchanged"] == 2


def test_a_full_response_still_reports_a_forgotten_deletion():
    world = StateWorld()
    world.write("a", "deleted", b"v")
    world.exchange_all("b", "a")
    world.write("a", "deleted", None)
    world.write("a", "later", b"v")
    world.write("a", "later", None)
    world.now += 2 * world.limits.tombstone_ms / 1000
    assert world.replica("a").collect(now_ms=START_MS + int(1000 * (world.now - START))) == 2
    for number in range(3):
        world.write("a", f"k{number}", bytes(CHUNK_BYTES // 3))
    world.exchange_all("b", "a")
    assert world.get("b", "deleted") is None


@pytest.mark.long
@pytest.mark.parametrize(("value_bytes", "records_min"), [(1, 2048), (100, 1100), (1000, 150)])
def test_a_dump_fills_its_chunk_up_to_the_limit_of_bytes_or_of_records(value_bytes, records_min):
    world = StateWorld(owner_records=4096)
    for number in range(records_min + 100):
        world.write("a", f"k{number}", bytes(value_bytes))
    keys = world.replica("a")
    chunk = answer_dump(keys, DumpRequest(keys.scope), CHUNK_BYTES)
    assert records_min <= len(chunk.records) <= 2048
    assert len(encode_chunk(chunk)) <= CHUNK_BYTES


def test_a_missing_peer_or_a_malformed_response_ends_a_comparison():
    world = StateWorld()
    assert world.start_reconcile("b", "z") == [False]
    ended = world.start_reconcile("b", "a")
    world.letters.popleft().answered(b"nonsense")
    assert ended == [False]
    assert world.hosts["b"].counters["state_exchange_failed"] == 1
    assert world.hosts["b"].counters["state_malformed"] == 1


def test_a_comparison_ends_when_the_cursor_does_not_advance():
    world = StateWorld()
    ended = world.start_reconcile("b", "a")
    record = Record("a", 5, 1, "k", 5, b"v")
    world.letters.popleft().answered(encode_chunk(Chunk(Scope.STATE, 1, 0, (record,), False)))
    assert ended
    assert world.settle() == 0


def test_a_refused_request_ends_a_comparison(scope):
    world = StateWorld()
    world.start_reconcile("b", "a", scope)
    world.letters.popleft().answered(RemoteProtocolError("malformed state request"))
    assert not world.letters
    assert world.hosts["b"].counters["state_exchange_failed"] == 1


def test_concurrent_comparisons_are_limited_and_stale_ones_are_evicted():
    world = StateWorld("abcdefg")
    ended = [world.start_reconcile("a", name) for name in "bbcdefg"]
    assert len(world.letters) == COMPARED_MAX
    assert world.hosts["a"].counters["state_exchange_busy"] == 7 - COMPARED_MAX
    world.now += HELD_SECONDS + 1.0
    world.start_reconcile("a", "g")
    assert ended[0] == [False]
    world.settle()


@pytest.mark.long
def test_requests_are_rate_limited_per_peer():
    world = StateWorld()
    payload = encode_dump_request(DumpRequest(Scope.STATE))

    def count_accepted():
        for count in range(2 * int(rate_limit.WORK_BURST)):
            try:
                world.services["a"].answer_untrusted(payload, "b")
            except RequestRefusedError:
                return count
        raise AssertionError("no request was rate-limited")

    assert count_accepted() > 0.9 * rate_limit.WORK_BURST
    world.services["a"].answer_untrusted(payload, "c")
    world.now += 1.0
    assert 0.9 * rate_limit.WORK_RATE < count_accepted() <= rate_limit.WORK_RATE


def test_a_comparison_of_many_rounds_stays_within_the_rate_limit(monkeypatch):
    """Otherwise a member with many records to send would hit the rate limit halfway through."""
    monkeypatch.setattr(rate_limit, "RECORDS_PER_UNIT", 0.01)
    world = StateWorld()
    world.write("b", "k", b"v")
    world.exchange_all("a", "b")
    for number in range(16):
        world.write("a", f"k{number}", bytes(60_000))
    assert world.exchange_all("a", "b") > 5
    assert world.get("b", "k15") == bytes(60_000)
