"""The queues of a replica on memberlist's wire, and the states that it need not merge."""

from trio_gossip.services._replicas import backlog
from trio_gossip.services._replicas.backlog import Backlog, Merged
from trio_gossip.services._replicas.wire import digest_of


def test_a_backlog_keeps_the_order_and_skips_only_what_is_still_queued():
    queue = Backlog()
    assert all(queue.add(payload) for payload in (b"1", b"2", b"1"))
    assert queue.pop() == b"1"
    assert queue.add(b"1")
    assert [queue.pop() for _ in range(len(queue))] == [b"2", b"1"]


def test_a_backlog_is_full_at_its_number_of_items(monkeypatch):
    monkeypatch.setattr(backlog, "BACKLOG_ITEMS_MAX", 2)
    queue = Backlog()
    assert [queue.add(payload) for payload in (b"1", b"2", b"3", b"2")] == [True, True, False, True]
    queue.pop()
    assert queue.add(b"3")


def test_a_backlog_takes_one_payload_beyond_its_bytes(monkeypatch):
    monkeypatch.setattr(backlog, "BACKLOG_BYTES_MAX", 4)
    queue = Backlog()
    assert [queue.add(payload) for payload in (b"123", b"too long", b"4")] == [True, True, False]
    queue.pop()
    assert queue.is_full
    queue.pop()
    assert not queue.is_full


def test_a_merged_state_is_skipped_until_the_own_snapshot_changes():
    merged = Merged()
    merged.on_snapshot(b"ours")
    assert digest_of(b"ours") in merged
    assert digest_of(b"theirs") not in merged
    merged.add(digest_of(b"theirs"))
    merged.on_snapshot(b"ours")
    assert digest_of(b"theirs") in merged
    merged.on_snapshot(b"less")
    assert digest_of(b"theirs") not in merged
    assert digest_of(b"ours") not in merged


def test_the_oldest_merged_state_is_forgotten(monkeypatch):
    monkeypatch.setattr(backlog, "MERGED_MAX", 2)
    merged = Merged()
    digests = [digest_of(state) for state in (b"1", b"2", b"3")]
    for digest in digests:
        merged.add(digest)
    assert [digest in merged for digest in digests] == [False, True, True]
