"""The transmit-limited queue: order, invalidation, gaps, budgets, lanes."""

import math

import pytest
from hypothesis import assume, example, given
from hypothesis import strategies as st

from trio_gossip.codec._native.codec import PacketRoom
from trio_gossip.engine._queue.lanes import SERVICE_QUEUE_MAX, BroadcastQueue, Lane
from trio_gossip.engine._queue.pace import Pace


class Drops:
    def __init__(self):
        self.count = 0

    def __call__(self):
        self.count += 1


def queue(user_max=100, share=0.25, service_share=0.25):
    dropped = []
    subject = BroadcastQueue(
        pace=always(10),
        members_max=1000,
        user_max=user_max,
        user_share=share,
        service_share=service_share,
        increment=dropped.append,
    )
    return subject, dropped


def always(copies):
    """Return a pace that allows ``copies`` transmissions with no delay between them."""
    return Pace(copies, eager=0, gaps=(0.0,), interval=1.0, packets=1)


def fill(subject, budget, limit=10):
    room = PacketRoom(budget + 2)
    if isinstance(subject, Lane):
        return subject.fill(room, always(limit), 0.0)
    subject.pace = always(limit)
    return subject.fill(room, 0.0)


def test_fewest_transmissions_then_oldest_come_first():
    lane = Lane(100, Drops())
    for key, size in (("a", 5), ("b", 9), ("c", 9), ("d", 3)):
        lane.put(key, key.encode() * size)
    assert [part[:1] for part in fill(lane, 26)] == [b"a", b"b", b"c", b"d"]
    lane.put("e", b"e" * 4)
    assert [part[:1] for part in fill(lane, 9)] == [b"e", b"a"]


def test_a_message_is_sent_eagerly_at_first_and_then_with_growing_gaps():
    """A member that is deaf for 300 ms must not lose half of all transmissions in one burst."""
    pace = Pace(copies=6, eager=2, gaps=(0.125, 0.25), interval=1.0, packets=1)
    lane = Lane(100, Drops())
    lane.put("a", b"aaaa")
    sent_at = []
    for step in range(100):
        now = step / 64
        while lane.fill(PacketRoom(100), pace, now):
            sent_at.append(now)
        assert lane.next_due(pace) > now
        assert lane.hot_size(pace.eager) == 0
    assert sent_at == [0.0, 0.0, 0.125, 0.375, 0.625, 0.875]
    assert lane.next_due(pace) == math.inf


def test_eager_messages_go_first_and_other_due_messages_fill_the_packet():
    pace = Pace(copies=6, eager=1, gaps=(0.1,), interval=1.0, packets=1)
    lane = Lane(100, Drops())
    for key in "abc":
        lane.put(key, key.encode() * 10)
    assert len(lane.fill(PacketRoom(100), pace, 0.0)) == 3
    lane.put("d", b"d" * 10)
    assert lane.hot_size(pace.eager) == 10
    assert lane.head_size(pace, 0.05) == 10
    assert [part[:1] for part in lane.fill(PacketRoom(100), pace, 0.05)] == [b"d"]
    lane.put("e", b"e" * 10)
    assert [part[:1] for part in lane.fill(PacketRoom(35), pace, 0.1)] == [b"e", b"a", b"b"]
    assert lane.head_size(Pace(6, 0, (9.0,), 1.0, 1), 0.2) == 0


def test_the_due_levels_are_those_from_which_a_packet_would_be_filled():
    subject, _ = queue()
    subject.pace = Pace(copies=6, eager=1, gaps=(0.125, 0.25), interval=1.0, packets=1)
    assert subject.due_levels(0.0) == set()
    for lane, sent in ((subject.membership, 1), (subject.service, 2), (subject.user, 0)):
        lane.put("a", b"%d..." % sent)
        lane.cool("a", sent, 0.0)
    assert [subject.due_levels(now) for now in (0.0, 0.125, 0.25)] == [{0}, {0, 1}, {0, 1, 2}]
    assert sorted(subject.fill(PacketRoom(100), 0.125)) == [b"0...", b"1..."]
    assert [subject.due_levels(now) for now in (0.125, 0.25)] == [set(), {1, 2}]


@pytest.mark.long
def test_fill_gives_up_on_a_lane_full_of_messages_from_the_recipient():
    lane = Lane(100_000, Drops())
    for number in range(10_000):
        lane.put(number, b"x" * 10, source="a")
    lane.put("b", b"news", source="b")
    examined = 0

    class Counted(PacketRoom):
        def take(self, size):
            nonlocal examined
            examined += 1
            return super().take(size)

    assert lane.fill(Counted(1400), always(4), 0.0, "a") == []
    assert examined == 0
    assert len(lane.fill(Counted(1400), always(4), 0.0, "b")) > 100


def test_an_update_replaces_one_with_the_same_key_and_resets_its_count():
    lane = Lane(100, Drops())
    lane.put("a", b"old news")
    for _ in range(3):
        fill(lane, 100, limit=4)
    lane.put("a", b"new news")
    assert [fill(lane, 100, limit=4) for _ in range(5)] == [[b"new news"]] * 4 + [[]]


def test_a_full_lane_drops_the_most_transmitted_and_counts_it():
    drops = Drops()
    lane = Lane(2, drops)
    lane.put("a", b"aaaa")
    fill(lane, 100)
    lane.put("b", b"bbbb")
    lane.put("c", b"cccc")
    assert drops.count == 1
    assert sorted(fill(lane, 100)) == [b"bbbb", b"cccc"]


def test_a_lane_can_be_emptied():
    lane = Lane(10, Drops())
    lane.put("a", b"aaaa")
    lane.discard("a")
    lane.discard("a")
    lane.put("b", b"bbbb")
    lane.clear()
    assert (len(lane), lane.size, lane.head_size(always(9), 0.0)) == (0, 0, 0)
    assert (lane.hot_size(9), lane.next_due(always(9)), fill(lane, 9)) == (0, math.inf, [])


def test_the_urgent_lane_is_sent_before_all_others():
    subject, _ = queue()
    subject.membership.put("m", b"m" * 40)
    subject.user.put("u", b"u" * 40)
    subject.own_leave.put("me", b"goodbye")
    assert fill(subject, 8) == [b"goodbye"]
    assert len(subject) == 3


def test_a_user_message_larger_than_its_share_waits_for_enough_credit():
    subject, _ = queue(share=0.25)
    for number in range(300):
        subject.membership.put(number, b"m" * 100)
    subject.user.put("u", b"u" * 1100)
    packets = [fill(subject, 1201, limit=1000) for _ in range(12)]
    with_user = [any(part[:1] == b"u" for part in parts) for parts in packets]
    assert sum(with_user) == 3, "the user lane's share is 3,600 of 14,400 bytes in 12 packets"
    assert all(any(part[:1] == b"m" for part in parts) for parts in packets)


def test_packets_with_little_room_do_not_starve_a_large_user_message():
    """A long user message must not starve when its turn always falls on a packet with a ping.

    Every second packet is reserved for the message, but the ping leaves too little room. The
    message would never be sent, and that packet would carry no updates at all.
    """
    subject, _ = queue(share=0.25)
    for number in range(1000):
        subject.membership.put(number, b"m" * 100)
    subject.user.put("u", b"u" * 1190)
    sent = 0
    for _ in range(20):
        assert len(fill(subject, 1100, limit=1000)) == 11
        sent += any(part[:1] == b"u" for part in fill(subject, 1200, limit=1000))
    assert sent >= 8


@pytest.mark.long
@given(
    st.lists(st.integers(100, 1000), min_size=1, max_size=20),
    st.floats(0.0, 0.5),
    st.lists(st.sampled_from([1000, 1010, 1390]), min_size=1, max_size=300),
)
@example(user=[225, 197, 303, 425, 239], share=0.4609375, budgets=[1000, 1000, 1010])
def test_competing_lanes_share_packets_as_configured(user, share, budgets):
    subject, _ = queue(user_max=1000, share=share)
    for number in range(1000):
        subject.membership.put(number, b"m" * 20)
    for number, size in enumerate(user * 20):
        subject.user.put(number, b"u" * size)
    user_bytes = 0
    for budget in budgets:
        parts = fill(subject, budget, limit=100_000)
        user_bytes += sum(len(part) for part in parts if part[:1] == b"u")
        assert sum(map(len, parts)) > budget - 30, "room was wasted"
    # The lane may end up short by one share plus less than the longest message.
    short = 2 * (max(user) + share * max(budgets))
    # Space that is too small for any message of the other lane may be used by either lane.
    spare = 20 * len(budgets)
    assert share * sum(budgets) - short <= user_bytes <= share * sum(budgets) + spare


def test_three_lanes_that_compete_each_get_their_share():
    subject, _ = queue(share=0.25, service_share=0.25)
    for number in range(100):
        subject.membership.put(number, b"m" * 100)
        subject.service.put(number, b"n" * 100)
        subject.user.put(number, b"u" * 100)
    kinds = [part[:1] for part in fill(subject, 1202)]
    assert [kinds.count(kind) for kind in (b"m", b"n", b"u")] == [6, 3, 3]


@pytest.mark.long
@given(
    st.lists(st.integers(4, 300), max_size=40),
    st.lists(st.integers(4, 300), max_size=40),
    st.lists(st.integers(4, 300), max_size=40),
    st.integers(4, 1400),
    st.floats(0.0, 0.45),
    st.floats(0.0, 0.45),
)
@example([], [], [5] * 31 + [4], 6, 0.0, 0.0)
def test_three_lanes_send_all_copies_within_the_packet_budget(
    membership, service, user, budget, share, service_share
):
    subject, drops = queue(share=share, service_share=service_share)
    lanes = ((subject.membership, membership), (subject.service, service), (subject.user, user))
    for letter, (lane, sizes) in zip(b"mnu", lanes, strict=True):
        assume(sum(size > budget - 2 for size in sizes) < 32)  # or the search ends, as tested below
        for number, size in enumerate(sizes):
            lane.put(number, b"%c%03d" % (letter, number) + b"." * (size - 4))
    sent = {}
    subject.pace = always(3)
    for _ in range(400):
        parts = subject.fill(PacketRoom(budget), 0.0)
        assert sum(map(len, parts)) + 2 + (len(parts) > 22) <= max(budget, 2)
        for part in parts:
            sent[part] = sent.get(part, 0) + 1
    fitting = [size for size in membership + service + user if size <= budget - 2]
    assert len(sent) == len(fitting)
    assert all(count == 3 for count in sent.values())
    assert not drops


def test_a_message_behind_many_that_do_not_fit_waits_for_a_larger_packet():
    subject, _ = queue()
    for number, message in enumerate([b"u" * 20] * 32 + [b"tiny"]):
        subject.user.put(number, message)
    assert fill(subject, 10) == []
    assert b"tiny" in fill(subject, 1400)


def test_each_lane_counts_its_overflow_drops_under_its_own_counter():
    subject, drops = queue(user_max=1)
    for number in range(SERVICE_QUEUE_MAX + 2):
        subject.service.put(number, b"news")
    assert len(subject.service) == SERVICE_QUEUE_MAX
    subject.user.put(1, b"user")
    subject.user.put(2, b"user")
    assert drops == ["news_dropped"] * 2 + ["broadcast_dropped"]


def test_a_full_lane_drops_the_oldest_of_equally_transmitted_messages():
    subject, drops = queue(user_max=2)
    subject.user.put("told", b"told")
    for _ in range(10):
        fill(subject, 100)
    assert not len(subject.user), "a message must leave the queue at the transmit limit"
    for number in range(3):
        subject.user.put(number, b"new %d" % number)
    assert drops == ["broadcast_dropped"]
    assert fill(subject, 100) == [b"new 1", b"new 2"]


def test_an_update_is_not_sent_to_its_subject():
    """With two transmissions in a cluster of three, the third member would often get nothing."""
    subject, _ = queue()
    subject.membership.put("a", b"alive a", subject="a")
    subject.membership.put("b", b"dead b!!")
    assert subject.fill(PacketRoom(1400), 0.0, "a") == [b"dead b!!"]
    assert subject.fill(PacketRoom(1400), 0.0, "b") == [b"alive a", b"dead b!!"]
    subject.user.put("u", b"user")
    assert subject.fill(PacketRoom(1400), 0.0, "a") == [b"dead b!!", b"user"]


def test_user_messages_keep_their_share_when_membership_competes():
    """In memberlist they get only the space that membership leaves, which is none under churn."""
    subject, _ = queue(share=0.25)
    for number in range(100):
        subject.membership.put(number, b"m" * 100)
        subject.user.put(number, b"u" * 100)
    parts = fill(subject, 1201)
    assert sum(part[:1] == b"u" for part in parts) == 3
    assert sum(part[:1] == b"m" for part in parts) == 9


def test_service_and_user_messages_fill_a_packet_without_membership_updates():
    subject, _ = queue(share=0.25, service_share=0.25)
    for number in range(100):
        subject.service.put(number, b"n" * 100)
        subject.user.put(number, b"u" * 100)
    kinds = [part[:1] for part in fill(subject, 1201)]
    assert len(kinds) == 12
    assert kinds.count(b"u") >= 3
    assert kinds.count(b"n") >= 3


def test_pinning_a_key_that_is_not_queued_does_not_pin_its_later_message():
    lane = Lane(10, Drops())
    lane.pin("key")
    lane.put("key", b"message")
    assert lane.find_stranded(set()) == ["key"]


@pytest.mark.parametrize(("transmissions", "expected"), [(0, 1), (1, 1), (2, 0)])
def test_a_drop_is_early_after_at_most_one_transmission(transmissions, expected):
    drops = Drops()
    early_drops = Drops()
    lane = Lane(1, drops, early_drops)
    lane.put("a", b"first")
    for _ in range(transmissions):
        assert fill(lane, 100) == [b"first"]
    lane.put("b", b"second")
    assert (drops.count, early_drops.count) == (1, expected)
