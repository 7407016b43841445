"""What a replica accepts, keeps and tells its watchers."""

import pytest

from tests.services.expiring.peers import SKEW, TTL, Peer
from trio_gossip import LocalProtocolError
from trio_gossip.services._expiring.replica import EXPIRED_MAX
from trio_gossip.services._expiring.rows import encode_row


def test_a_renewed_key_stays_listed_after_its_first_deadline():
    a = Peer()
    a.set("k", ttl=5)
    renewed = a.set("k", ttl=50)
    a.wait(10)
    assert a.replica.shown_in("m") == {"m\0k": renewed}


def test_a_repeated_deletion_is_not_dropped_at_the_time_of_the_first():
    a = Peer()
    a.set("k", None)
    a.wait(TTL)
    old = Peer("b", TTL - 1).set("k")
    a.set("k", None)
    a.wait(SKEW + 1)
    a.merge(old)
    assert a.get("k") is None


def test_a_change_is_not_hidden_by_a_renewal_before_the_watchers_are_told():
    a = Peer()
    told = a.set("k", b"old")
    a.push()
    a.set("k", b"new")
    renewed = a.set("k", b"new")
    _, changed = a.replica.take_changes()
    assert changed == {"m\0k": (told, renewed)}


def test_the_renewals_of_one_key_do_not_delay_the_expiry_of_another():
    a = Peer()
    for _ in range(2 * EXPIRED_MAX):
        a.set("hot", ttl=1)
    a.set("other", ttl=2)
    a.wait(3)
    assert a.replica.live_keys == 0


def test_a_fast_clock_can_replace_a_value_although_it_may_add_no_key():
    a, fast = Peer(bytes=200), Peer("fast", 7200)
    a.set("k", bytes(100))
    new = fast.set("new")
    assert a.merge(new, fast.set("k", bytes(101))) == [new]
    assert a.get("k") == bytes(101)


def test_a_fast_clock_does_not_make_the_writes_of_others_take_room_for_longer():
    a = Peer()
    a.merge(Peer("fast", SKEW + 10).set("theirs"))
    a.wait(20)
    a.set("own")
    a.wait(TTL + SKEW + 1)
    a.wait(0)
    assert "m\0own" not in a.replica.rows


def test_a_deletion_on_a_slow_clock_wins_against_writes_before_one_that_it_has_seen():
    a, slow = Peer(), Peer("slow", -SKEW / 2)
    token = a.set("token")
    slow.merge(a.set("session"))
    slow.set("token", None)
    slow.merge(token)
    assert slow.get("token") is None


def test_a_value_cannot_grow_beyond_the_limit():
    a = Peer(bytes=100)
    a.set("k")
    with pytest.raises(LocalProtocolError, match="no room"):
        a.set("k", bytes(100))
    assert a.get("k") == b"v"


def test_a_row_that_would_be_readable_after_its_record_has_ended_is_refused():
    a = Peer()
    now_ms = int(a.wall_ms())
    a.merge(encode_row("m\0k", "b", b"v", (1, now_ms + 2000, now_ms + 1000)))
    assert (a.get("k"), a.counted) == (None, ["expiring_malformed"])


def test_a_shortage_lasts_as_long_as_the_longest_missing_row():
    a = Peer()
    shortage = a.replica.shortage
    shortage.record([Peer("b", 10).set("long")])
    shortage.record([Peer("b").set("short")])
    a.wait(TTL + 5)
    assert shortage.lasts_at(a.wall_ms())
