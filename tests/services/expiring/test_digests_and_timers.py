"""Running digests equal a scan of all rows, and one timer for each key is enough."""

import math
import random
from functools import partial
from hashlib import blake2b
from itertools import count
from unittest.mock import Mock
from zlib import crc32

import pytest

from tests.interruptions import interrupt_at
from tests.services.expiring.peers import SKEW, TTL, Peer
from trio_gossip.services._expiring import digests, timers
from trio_gossip.services._expiring.replica import BUCKETS
from trio_gossip.services._expiring.rows import HEAD, value_of

KEYS = [key for key in range(8000) if crc32(f"m\0{key}".encode()) % BUCKETS < 2]
"""Keys that share two buckets."""


def check_digests(peer, cut_ms):
    """Compare the digests with the wire format's definition of them."""
    sums = [0] * BUCKETS
    covered = []
    for slot, row in peer.replica.rows.items():
        _, _, keep_ms, *_ = HEAD.unpack_from(row)
        if keep_ms >= cut_ms:
            bucket = crc32(slot.encode()) % BUCKETS
            sums[bucket] += int.from_bytes(blake2b(row, digest_size=8).digest())
            sums[bucket] %= 2**64
            covered.append(row)
    assert peer.replica.sums(cut_ms) == sums
    assert sorted(peer.replica.differing([0] * BUCKETS, cut_ms)) == sorted(covered)


def check_stages(peer):
    """Check that each row has reached the stage that its times call for."""
    rows = peer.replica.rows
    live = {slot: row for slot, row in rows.items() if value_of(row, peer.wall_ms()) is not None}
    assert peer.replica.shown_in("m") == live
    for row in rows.values():
        _, _, keep_ms, *_ = HEAD.unpack_from(row)
        assert keep_ms + 1000 * SKEW > peer.wall_ms()


@pytest.mark.history(20, quick=0)
def test_digests_and_stages_follow_the_rows(gossip_seed):
    rng = random.Random(gossip_seed)
    a = Peer("a")
    b = Peer("b")
    for _ in range(300):
        write = rng.choice(KEYS), rng.choice([None, b"v", b"w"]), rng.choice([1, 30, TTL])
        match rng.choice(["write", "merge", "wait"]):
            case "write":
                a.set(*write)
            case "merge":
                b.now = a.now + rng.uniform(-2 * SKEW, 2 * SKEW)
                a.merge(b.set(*write))
            case "wait":
                a.wait(rng.choice([-40, 1, 20, 300]))
                check_stages(a)
        keeps = [HEAD.unpack_from(row)[2] for row in a.replica.rows.values()]
        check_digests(a, rng.choice([-1, int(a.wall_ms()), *keeps]) + rng.choice([0, 1]))


@pytest.mark.long
@pytest.mark.parametrize("writes_again", [False, True])
@pytest.mark.parametrize("key", [KEYS[0], KEYS[-1]], ids=["renewed", "new"])
def test_ctrl_c_in_a_write_leaves_the_digests_right_and_no_row_for_ever(key, writes_again):
    for moment in count():
        a = Peer()
        for other in KEYS[:-1]:
            a.set(other)
        a.wait(1)
        if not interrupt_at(moment, partial(a.set, key)):
            break
        if writes_again:
            a.set(key)
        check_digests(a, 0)
        check_digests(a, int(a.wall_ms() + 1000 * TTL))
        a.wait(2 * TTL)
        assert (a.replica.rows, a.replica.due_ms) == ({}, math.inf)
        check_digests(a, 0)
    assert moment > 10


def test_a_comparison_hashes_no_row(monkeypatch):
    a = Peer()
    for key in KEYS * 2:
        a.set(key)
    monkeypatch.setattr(digests, "blake2b", Mock(side_effect=AssertionError))
    check_digests(a, 0)


@pytest.mark.parametrize("values", [[b"v"], [None, b"v"]], ids=["renewed", "deleted and set"])
def test_a_key_that_is_written_again_keeps_its_timer(values, monkeypatch):
    a = Peer()
    a.set("session")
    monkeypatch.setattr(timers, "heappush", Mock(side_effect=AssertionError))
    for value in values * 100:
        a.wait(1)
        a.set("session", value)
    assert len(a.replica._timers) == 1


def test_a_key_whose_life_keeps_shrinking_leaves_few_timers_and_expires_on_time():
    a = Peer()
    for ttl in range(TTL, 1, -1):
        a.set("session", ttl=ttl)
    assert len(a.replica._timers) < 100
    a.wait(3)
    assert a.replica.shown_in("m") == {}
    a.wait(TTL - 10)
    assert len(a.replica._timers) == 1
