"""The replica of expiring maps and its connections, without any I/O."""

from __future__ import annotations

import math

import pytest

from tests.clocks import START
from tests.services.expiring.peers import LIMITS, SKEW, TTL, Link, Peer, newcomer
from trio_gossip import LocalProtocolError
from trio_gossip.codec import DecodeError
from trio_gossip.services._expiring import channels
from trio_gossip.services._expiring.channels import (
    COMPARE,
    ComparisonPhase,
    MemberReport,
    Receiver,
    Sender,
)
from trio_gossip.services._expiring.intake import COMPARE_SECONDS, Intake
from trio_gossip.services._expiring.patience import PeerStanding
from trio_gossip.services._expiring.replica import EXPIRED_MAX, Usage
from trio_gossip.services._expiring.rows import deadline_of, encode_row
from trio_gossip.services._topics.wire import pack_batch


def test_a_key_is_gone_at_its_deadline_and_freed_after_the_ttl_of_its_map() -> None:
    a = Peer()
    row = a.set("k", ttl=5)
    a.wait(4.5)
    assert a.get("k") == b"v"
    a.now = 5
    assert a.get("k") is None
    a.wait(TTL + SKEW - 6)
    assert a.replica.usage == {"m": Usage(0, 1, len(row))}
    a.wait(1)
    assert (a.replica.usage, a.replica.size, a.replica.due_ms) == ({}, 0, math.inf)


@pytest.mark.parametrize("value", [None, b"short"])
def test_an_unseen_older_value_does_not_return(value: bytes | None) -> None:
    old, b = Peer().set("k"), Peer("b", 1)
    b.set("k", value, ttl=1)
    for _ in range(20):
        b.wait(50)
        b.merge(old)
        assert b.get("k") is None


def test_a_renewal_by_a_slow_clock_wins_and_shortens_nothing() -> None:
    a, slow = Peer(), Peer("slow", -7200)
    slow.merge(a.set("k"))
    a.merge(slow.set("k", b"new"))
    a.wait(TTL - 1)
    assert a.get("k") == b"new"


@pytest.mark.parametrize("behind", [2, 7200])
def test_a_renewal_by_a_slow_clock_shortens_no_key_with_a_short_ttl_either(behind: int) -> None:
    a, slow = Peer(), Peer("slow", -behind)
    slow.merge(a.set("k", ttl=10))
    a.merge(slow.set("k", b"new", ttl=10))
    a.wait(9.9)
    assert a.get("k") == b"new"


def test_rewrites_with_the_time_left_of_a_moment_ago_keep_the_deadline() -> None:
    a = Peer()
    deadline_ms = deadline_of(a.set("k", ttl=1))
    for _ in range(100):
        left = (deadline_ms - a.wall_ms()) / 1000
        a.wait(0.0003)
        assert deadline_of(a.set("k", ttl=left)) == deadline_ms


def test_a_row_that_is_written_late_in_a_millisecond_is_accepted() -> None:
    b = Peer("b")
    b.merge(Peer("a", 0.0009).set("k"))
    assert b.get("k") == b"v"


def test_a_slow_clock_can_shorten_a_key_on_purpose() -> None:
    a, slow = Peer(), Peer("slow", -2)
    slow.merge(a.set("k"))
    a.merge(slow.set("k", ttl=10))
    a.wait(10.1)
    assert a.get("k") is None


def test_a_fast_clock_neither_fills_the_map_nor_lengthens_other_keys() -> None:
    a, fast = Peer(records=4), Peer("fast", 7200)
    assert len(a.merge(*map(fast.set, range(4)))) == 2
    a.set("k", ttl=1)
    a.wait(1)
    assert a.get("k") is None


@pytest.mark.parametrize(("limit", "size"), [("records", 2), ("bytes", 74)])
def test_a_full_replica_refuses_only_new_keys(limit: str, size: int) -> None:
    a = Peer(**{limit: size})
    a.set(1)
    a.set(2)
    with pytest.raises(LocalProtocolError, match=f"the limit is {size} "):
        a.set(3)
    assert len(a.merge(*(Peer("b").set(key) for key in "xyz"))) == 1
    a.set(1, b"w")
    a.set(2, None)
    assert list(map(a.get, "123xy")) == [b"w", None, None, b"v", b"v"]
    assert a.counted == ["expiring_full", "expiring_rejected"]


def test_keys_expire_in_steps_and_renewals_leave_few_timers() -> None:
    a = Peer()
    for _ in range(500):
        a.set("hot")
    assert len(a.replica._timers) < 100
    for key in range(EXPIRED_MAX + 5):
        a.set(key, ttl=1)
    for left in (6, 1):
        a.wait(2)
        assert a.replica.usage["m"].keys == left


def test_the_format_of_a_row_is_fixed() -> None:
    head = f"{1:016x}{2:016x}{3:016x} 0023 0024 00000025"
    assert encode_row("m\0k", "a", b"v", (1, 2, 3)) == bytes.fromhex(head) + b"m\0kav"


def test_malformed_input_changes_nothing() -> None:
    row, b = Peer().set("k"), Peer("b")
    bad = [row[:end] for end in range(len(row))] + [row + b"x", b"\xff" + row[1:]]
    bad += [row.replace(b"m\0k", slot) for slot in (b"m\0\xff", b"m_k")]
    b.merge(*bad)
    assert (b.replica.rows, b.counted) == ({}, ["expiring_malformed"] * len(bad))
    with pytest.raises(DecodeError):
        Sender(b, "a").on_record(COMPARE, 0, 0, b"short")


def test_members_that_agree_transfer_nothing_although_one_has_dropped_a_row() -> None:
    a, b = Peer(), Peer("b", 3)
    b.merge(a.set("k"))
    for each in (a, b):
        each.wait(TTL + SKEW - 1)
    (link := Link(a, b)).compare()
    assert (len(a.replica.rows), len(b.replica.rows), link.sender.chunks) == (1, 0, 0)


def test_a_mark_waits_for_a_comparison_that_began_after_the_offer() -> None:
    a, b = Peer(), Peer("b")
    for key in range(8):
        a.set(key, bytes(60_000))
    link = Link(a, b)
    link.receiver.compare()
    link.step()
    a.merge(Peer("c").set("late"))
    link.sender.offer()
    link.sender.mark(1)
    link.settle()
    assert (link.sender.acked, link.receiver.phase) == (0, ComparisonPhase.DUE)
    link.compare()
    assert (link.sender.acked, b.replica.rows) == (1, a.replica.rows)


def test_a_rejection_is_reported_until_it_is_repaired() -> None:
    (a := Peer()).set("k")
    b = Peer("b")
    link = Link(a, b)
    for room, report in ((0, MemberReport.FULL), (1, MemberReport(0))):
        b.replica.limits = LIMITS._replace(records=room)
        link.compare()
        link.sender.mark(1)
        link.settle()
        assert link.sender.report == report


@pytest.mark.parametrize(
    ("says", "clock", "awaited"),
    [(0, 0, []), (MemberReport.BEHIND, 0, ["silent"]), (0, 61, ["silent"])],
)
def test_only_a_sound_peer_makes_up_for_a_silent_one(
    says: int, clock: int, awaited: list[str]
) -> None:
    a, me = Peer("a", clock), Peer("me")
    a.says = MemberReport(says)
    intake, link = Intake(me.counted.append), Link(a, me)
    intake.receivers |= {"silent": Receiver(me, "silent"), "a": link.receiver}
    for now, names in ((0, ["a", "silent"]), (0.5, ["a", "silent"]), (1, ["silent"]), (2, awaited)):
        intake.advance(START + now)
        link.settle()
        assert intake.awaited(["a", "silent"], START + now) == names
    intake.advance(START + 1 + COMPARE_SECONDS)
    assert link.receiver.is_comparing


def test_watchers_see_a_key_again_when_a_fast_clock_is_corrected() -> None:
    a = Peer()
    row = a.set("k", ttl=5)
    a.push()
    for seconds, change in ((10, (row, None)), (-10, (None, row)), (5, (row, None))):
        a.wait(seconds)
        assert a.replica.take_changes() == ({}, {"m\0k": change})


def test_listing_a_map_reads_only_its_own_live_rows() -> None:
    a = Peer()
    row = a.set("k")
    a.set("expired", ttl=1)
    a.set("deleted", None)
    a.replica.write("other\0k", b"v", TTL, TTL, a.wall_ms())
    a.wait(2)
    assert a.replica.rows_to_list("m", a.wall_ms()) == a.replica.shown_in("m") == {"m\0k": row}
    assert a.replica.rows_to_list("unknown", a.wall_ms()) == {}
    a.wait(TTL)
    a.wait(SKEW)
    assert a.replica.shown == {}


def test_a_key_is_listed_again_as_soon_as_a_fast_clock_is_corrected() -> None:
    a = Peer()
    row = a.set("k", ttl=5)
    a.wait(10)
    a.now = 0
    assert a.replica.rows_to_list("m", a.wall_ms()) == {"m\0k": row}


def test_a_newcomer_confirms_a_write_from_before_it_accepted_without_a_comparison() -> None:
    a, new = Peer(), newcomer()
    a.set("old")
    link = Link(a, new)
    link.sender.push(pack_batch([a.set("login")]))
    link.sender.mark(1)
    link.settle()
    assert (link.sender.confirmed, link.sender.acked) == (1, 0)
    assert (new.get("login"), new.get("old")) == (b"v", None)
    link.compare()
    assert (link.sender.acked, new.get("old")) == (1, b"v")


def test_a_peer_that_has_become_ready_confirms_only_after_its_comparison() -> None:
    a, new = Peer(), newcomer()
    link = Link(a, new)
    link.settle()
    new.says = MemberReport(0)
    link.sender.mark(1)
    link.settle()
    assert link.sender.confirmed == 0
    link.compare()
    assert link.sender.confirmed == 1


@pytest.mark.parametrize("cause", ["too many writes", "a broken connection"])
def test_a_newcomer_that_may_have_missed_a_write_gets_no_early_mark(cause, monkeypatch) -> None:
    a, new = Peer(), newcomer()
    link = Link(a, new)
    if cause == "too many writes":
        monkeypatch.setattr(channels, "HELD_WRITES_BYTES_MAX", 10)
        link.sender.push(pack_batch([a.set("login")]))
    else:
        link.settle()
        link.sender.push(pack_batch([a.set("login")]))
        broken = link.sender
        link = Link(a, new)
        link.sender = Sender(a, "new", previous=broken)
    link.sender.mark(1)
    link.settle()
    assert link.sender.confirmed == 0
    link.compare()
    assert (link.sender.confirmed, new.get("login")) == (1, b"v")


def test_connections_that_break_before_a_confirmation_do_not_prolong_the_wait() -> None:
    a, b = Peer(), Peer("b")
    sender = Sender(a, "b")
    for _ in range(3):
        a.wait(4)
        link = Link(a, b)
        sender = link.sender = Sender(a, "b", previous=sender)
        sender.mark(1)
        link.settle()
        assert sender.patience.awaited_since == START
    link.compare()
    assert sender.patience.standing is PeerStanding.SETTLED


@pytest.mark.parametrize(("ahead", "is_skewed"), [(0, False), (-2 * SKEW, True), (3 * SKEW, True)])
def test_a_report_that_is_read_after_a_pause_blames_only_a_wrong_clock(ahead, is_skewed) -> None:
    a, paused = Peer(now=ahead), Peer("paused")
    link = Link(a, paused)
    link.receiver.compare()
    link.sender.receive_data(link.receiver.data_to_send())
    paused.wait(1.5 * SKEW)
    link.settle()
    assert link.receiver.is_skewed is is_skewed


def test_an_early_mark_after_an_ordinary_one_proves_no_hand_over() -> None:
    a, new = Peer(), newcomer()
    link = Link(a, new)
    link.compare()
    link.sender.mark(1)
    link.sender.offer()
    link.sender.mark(2)
    link.settle()
    assert (link.sender.acked, link.sender.confirmed) == (1, 2)


def test_an_acknowledgement_without_a_mark_confirms_nothing() -> None:
    link = Link(Peer(), Peer("b"))
    link.receiver.acknowledge(5)
    link.settle()
    assert (link.sender.acked, link.sender.confirmed) == (0, 0)
