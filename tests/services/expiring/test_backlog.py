"""Writes that outrun a link, without any I/O."""

import random

import pytest

from tests.clocks import START
from tests.services.expiring.peers import SKEW, TTL, Link, Peer, newcomer
from trio_gossip.services._expiring.backlog import OVERLOAD_SECONDS, Backlog, Lag
from trio_gossip.services._expiring.channels import (
    QUEUED_BYTES_MAX,
    ComparisonPhase,
    MemberReport,
    Receiver,
    Sender,
    send_writes,
)
from trio_gossip.services._expiring.intake import Intake
from trio_gossip.services._topics.wire import BATCH_BYTES

LARGE = bytes(BATCH_BYTES)
"""A value that fills a batch, so that one step of a link carries one such value."""


def write(source, link, key, value=LARGE):
    row = source.set(key, value)
    send_writes([row], [link.sender])
    return row


def fill_queue(source, link):
    while link.sender.has_room():
        write(source, link, "filler")


def busy_link(source, target):
    """Return a link that has been compared, and on which the next write has to wait."""
    link = Link(source, target)
    link.compare()
    fill_queue(source, link)
    return link


def test_a_key_that_waits_is_sent_once_with_its_newest_value():
    a, b = Peer(), Peer("b")
    link = busy_link(a, b)
    rows = [write(a, link, "k", value) for value in (b"1", b"2", None)]
    link.settle()
    assert [row for row in b.stored if row in rows] == rows[-1:]
    assert a.counted == ["expiring_write_superseded"] * 2


def test_a_link_with_room_carries_every_value():
    a, b = Peer(), Peer("b")
    link = Link(a, b)
    link.compare()
    rows = [write(a, link, "k", value) for value in (b"1", b"2", None)]
    link.settle()
    assert b.stored == rows


def test_a_busy_link_delays_no_other_peer():
    a, c = Peer(), Peer("c")
    busy = busy_link(a, Peer("b"))
    idle = Link(a, c)
    idle.compare()
    send_writes([a.set("k")], [busy.sender, idle.sender])
    idle.step()
    assert c.get("k") == b"v"


def test_a_mark_waits_for_the_writes_before_it_and_for_no_later_one():
    a, b = Peer(), Peer("b")
    link = busy_link(a, b)
    for key in range(5):
        write(a, link, key)
    link.sender.mark(1)
    for key in reversed(range(20)):  # the first five keep their places
        write(a, link, key)
    link.sender.mark(2)
    while link.sender.confirmed < 1:
        link.step()
    assert all(b.get(key) for key in range(5))
    assert (b.get(5), link.sender.confirmed) == (None, 1)
    link.settle()
    assert (b.replica.rows, link.sender.confirmed) == (a.replica.rows, 2)


@pytest.mark.long
def test_a_bulk_load_that_meets_a_comparison_crosses_the_link_once():
    a, b = Peer(), Peer("b")
    link = busy_link(a, b)
    for key in range(100):
        write(a, link, key)
    link.sender.mark(1)
    link.receiver.compare()
    carried = 0
    while link.sender.has_data or link.receiver.has_data:
        link.sender.receive_data(link.receiver.data_to_send())
        data = link.sender.data_to_send()
        carried += len(data)
        link.receiver.receive_data(data)
        if link.sender.confirmed == 1:
            assert b.replica.rows == a.replica.rows
    assert link.sender.confirmed == 1
    assert carried < 110 * len(LARGE) + QUEUED_BYTES_MAX


def test_a_write_keeps_waiting_if_the_comparison_sends_an_older_row():
    a = Peer()
    backlog = Backlog(a.replica)
    rows = backlog.share([a.set("k", b"old")], lambda size: None)
    newer = a.set("k", b"new")
    backlog.add(["m\0k"], 0)
    assert len(list(rows)) == 1
    assert list(backlog.take_rows(a.wall_ms())) == [newer]


def test_a_deletion_does_not_wait_behind_values_that_have_expired():
    a = Peer()
    backlog = Backlog(a.replica)
    a.replica.write("cache\0k", LARGE, 3, 3, a.wall_ms())
    a.set("token")
    deletion = a.set("token", None)
    backlog.add(["cache\0k", "m\0token"], 0)
    a.wait(4)
    assert list(backlog.take_rows(a.wall_ms())) == [deletion]


def test_a_newcomer_confirms_no_write_that_still_waits():
    a, new = Peer(), newcomer()
    link = Link(a, new)
    link.settle()
    fill_queue(a, link)
    for key in range(5):
        write(a, link, key)
    link.sender.mark(1)
    while link.sender.confirmed < 1:
        link.step()
    assert (new.replica.rows, link.sender.acked) == (a.replica.rows, 0)


def test_a_backlog_of_a_broken_connection_is_left_to_the_comparison():
    a, new = Peer(), newcomer()
    broken = busy_link(a, new)
    write(a, broken, "k", b"v")
    link = Link(a, new)
    link.sender = Sender(a, "new", previous=broken.sender)
    link.sender.mark(1)
    link.settle()
    assert link.sender.confirmed == 0
    link.compare()
    assert (link.sender.confirmed, new.get("k")) == (1, b"v")


def test_a_rejected_row_that_stands_in_for_a_write_is_reported():
    a, full = Peer(), Peer("full", records=0.5)  # a peer's rows get twice the limit
    link = busy_link(a, full)
    write(a, link, "k", b"own")
    a.merge(Peer("c", 1).set("k", b"newer"))
    link.sender.mark(1)
    link.settle()
    assert (full.get("k"), link.sender.report) == (None, MemberReport.FULL)


def test_dropped_rows_leave_the_backlog():
    a = Peer()
    backlog = Backlog(a.replica)
    for key in range(50):
        row = a.set(key)
        backlog.add([f"m\0{key}"], 0)
        assert len(backlog) <= 2
        if key < 49:
            a.wait(TTL + SKEW + 1)
    assert list(backlog.take_rows(a.wall_ms())) == [row]


def test_a_mark_is_sent_although_its_writes_were_dropped_while_they_waited():
    a, b = Peer(), Peer("b")
    link = busy_link(a, b)
    for key in range(3):
        write(a, link, key)
    link.sender.mark(1)
    a.wait(TTL + SKEW + 1)
    write(a, link, "later")
    link.settle()
    assert link.sender.confirmed == 1


@pytest.mark.long
def test_a_comparison_gets_half_of_a_link_whose_buffers_take_any_amount():
    a, new = Peer(), newcomer()
    for key in range(10):
        a.set(key, LARGE)
    link = Link(a, new)
    link.receiver.compare()
    carried = 0
    while link.receiver.is_comparing:
        link.sender.receive_data(link.receiver.data_to_send())
        in_flight = []
        for _ in range(10):
            write(a, link, "hot")
            in_flight.append(link.sender.data_to_send())
        for data in in_flight:
            if link.receiver.is_comparing:
                carried += len(data)
            link.receiver.receive_data(data)
    assert 19 * BATCH_BYTES < carried < 21 * BATCH_BYTES + 2 * QUEUED_BYTES_MAX


def test_writes_do_not_wait_for_a_short_comparison():
    a, b = Peer(), Peer("b")
    a.set("old")
    link = Link(a, b)
    link.receiver.compare()
    link.step()
    for key in range(100):
        write(a, link, key, b"v")
    link.receiver.receive_data(link.sender.data_to_send())
    assert b.replica.rows == a.replica.rows


def test_the_end_of_a_routine_comparison_wakes_the_writer_for_the_writes_that_it_held_up():
    a, b = Peer(), Peer("b")
    link = Link(a, b)
    link.compare()
    a.set("unsent")
    link.receiver.compare()
    link.step()

    def send_at_once():
        while link.sender.has_data:
            link.receiver.receive_data(link.sender.data_to_send())

    link.sender.wake = send_at_once
    fill_queue(a, link)
    write(a, link, "held up", b"v")
    assert b.get("held up") is None
    link.sender.receive_data(link.receiver.data_to_send())
    assert b.get("held up") == b"v"


def test_a_writer_that_waits_for_its_comparison_hears_of_the_one_that_runs():
    a, b, me = Peer(), Peer("b"), Peer("me")
    a.set("k")
    running, waiting = Link(a, me), Link(b, me)
    intake = Intake(me.counted.append)
    intake.add(running.receiver)
    intake.add(waiting.receiver)
    intake.advance(START)
    running.step()
    intake.advance(START + 0.5)
    waiting.settle()
    assert (waiting.receiver.phase, waiting.sender.chunks) == (ComparisonPhase.DUE, 1)


def run_for(seconds, source, link, writes_per_second):
    """Rewrite ten keys over a link that carries one a second. Return when it was overloaded."""
    overloaded_at = []
    for second in range(int(seconds)):
        for number in range(writes_per_second(second)):
            write(source, link, (second + number) % 10)
        link.step()
        source.wait(1)
        if link.sender.is_overloaded:
            overloaded_at.append(second)
    return overloaded_at


@pytest.mark.long
@pytest.mark.parametrize(
    "writes_per_second",
    [lambda _: 2, lambda second: 0 if second % 5 else 10],
    ids=["steady", "bursts"],
)
def test_an_overload_is_reported_once_it_has_lasted_and_until_the_peer_has_caught_up(
    writes_per_second,
):
    a = Peer()
    link = busy_link(a, Peer("b"))
    overloaded_at = run_for(OVERLOAD_SECONDS + 10, a, link, writes_per_second)
    assert OVERLOAD_SECONDS <= overloaded_at[0] <= OVERLOAD_SECONDS + 5
    link.step()
    assert link.sender.is_overloaded
    link.settle()
    assert not link.sender.is_overloaded


@pytest.mark.long
def test_bursts_after_which_the_link_catches_up_are_no_overload():
    a = Peer()
    link = busy_link(a, Peer("b"))
    assert run_for(2 * OVERLOAD_SECONDS, a, link, lambda second: 0 if second % 15 else 20) == []


def test_a_bulk_load_that_small_writes_follow_is_no_overload():
    a, b = Peer(), Peer("b")
    link = busy_link(a, b)
    for key in range(10):
        write(a, link, key)
    for login in range(10):
        a.wait(2 * OVERLOAD_SECONDS)
        write(a, link, f"login {login}", b"v")
        link.step()
        assert not link.sender.is_overloaded


def test_an_overload_that_follows_a_bulk_load_is_reported():
    lag = Lag(0)
    lag.record_written(1000, 0)
    lag.record_sent(100)
    lag.record_written(300, OVERLOAD_SECONDS)
    lag.record_sent(100)
    assert lag.is_overload


@pytest.mark.history(40, quick=0)
def test_no_mark_is_confirmed_before_its_writes_and_each_in_the_end(gossip_seed):
    rng = random.Random(gossip_seed)
    a = Peer()
    b = rng.choice([Peer("b"), newcomer()])
    link = Link(a, b)
    written = {}
    written_at_mark = [{}]
    for _ in range(400):
        sender, receiver = link.sender, link.receiver
        chance = rng.random()
        if chance < 0.5:
            key = rng.randrange(12)
            value = rng.choice([None, b"small", LARGE[:50_000], LARGE])
            written[f"m\0{key}"] = write(a, link, key, value)
        elif chance < 0.65:
            sender.mark(len(written_at_mark))
            written_at_mark.append(dict(written))
        elif chance < 0.8:
            is_lone = sender.has_lone_batch()
            receiver.receive_data(sender.data_to_send())
            assert not (is_lone and sender.has_data), "the pump would not send the rest"
        elif chance < 0.95:
            sender.receive_data(receiver.data_to_send())
        elif chance < 0.985:
            if not receiver.is_comparing:
                receiver.compare()
        elif chance < 0.995:
            if sender.is_accepted:
                sender.offer()
        else:
            link.sender = Sender(a, b.name, previous=sender)
            link.sender.mark(len(written_at_mark) - 1)
            link.receiver = Receiver(b, a.name)
            link.receiver.acknowledge()
        for slot, row in written_at_mark[max(link.sender.confirmed, 0)].items():
            assert b.replica.rows.get(slot, b"") >= row
        assert not link.sender.is_closed

    link.settle()
    if link.receiver.phase is ComparisonPhase.DUE:
        link.compare()
    assert (link.sender.acked, b.replica.rows) == (len(written_at_mark) - 1, a.replica.rows)
