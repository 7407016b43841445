"""Replays, confirmations and the ends of processes: what is delivered, and what is a gap."""

import pickle
from collections import deque

import pytest

from tests.fuzz.topics import World
from trio_gossip import Gap
from trio_gossip.services._topics import log, publisher, wire

ALL = 10**9
GONE = Gap("pub", "gone")
BEHIND = Gap("pub", "behind")
MESSAGE_BYTES = wire.HEADER.size + 1


@pytest.fixture
def world():
    """Return a world in which the topic ``w`` has been confirmed a second ago."""
    return confirmed_world()


def confirmed_world():
    world = World()
    world.subscriber.record_life(world.feed, world.life)
    world.toggle(0, "w")
    world.settle()
    world.now += 1
    return world


def add_unannounced(world, topics):
    for topic in topics:
        world.toggle(0, topic, is_announced=False)
    world.now += 1


def exchange(world):
    """Deliver the publisher's records, and then the subscriber's responses."""
    world.deliver(world.reader, ALL)
    world.deliver(world.channel, ALL)


def received(world):
    return [item if isinstance(item, Gap) else int(item.payload) for item in world.queues[0].items]


# -- confirmations ----------------------------------------------------------------------


def test_a_reader_has_not_confirmed_before_the_replay_of_its_new_topic_has_arrived(world):
    add_unannounced(world, "x")
    world.publish("x")
    world.publisher.request_confirmation()
    exchange(world)
    assert received(world) == []
    assert world.reader.confirmed < world.publisher.wanted
    exchange(world)
    assert received(world) == [1]
    assert world.reader.confirmed >= world.publisher.wanted


def test_a_distant_reader_that_keeps_adding_topics_still_confirms(world):
    world.publish("w")
    world.publisher.request_confirmation()
    in_flight = deque([world.reader.data_to_send()])
    world.publisher.tick()
    in_flight.append(world.reader.data_to_send())
    for number in range(5):
        add_unannounced(world, [f"new{number}"])
        world.channel.receive_data(in_flight.popleft())
        world.deliver(world.channel, ALL)
        in_flight.append(world.reader.data_to_send())
    assert world.reader.confirmed >= world.publisher.wanted


def test_a_reader_without_topics_that_connects_during_a_flush_confirms():
    world = World()
    assert not world.reader.has_data  # nobody waits yet
    world.publish("w")
    world.publisher.request_confirmation()
    world.connect()
    world.settle()
    assert world.reader.confirmed >= world.publisher.wanted


def test_only_the_first_message_after_a_flush_is_announced_to_readers_of_other_topics(world):
    world.publisher.request_confirmation()
    world.settle()
    assert world.feed.idle is not None
    world.publish("x")
    world.settle()
    assert world.feed.idle is None
    world.publish("x")
    assert not world.reader.has_data


def test_a_reader_that_an_idle_publisher_drops_does_not_take_it_for_idle_any_longer(world):
    world.publisher.request_confirmation()
    world.settle()
    world.reader.wake = lambda: world.deliver(world.reader, ALL)
    world.publisher.disconnect("sub")
    assert world.feed.idle is None


# -- replays ----------------------------------------------------------------------------


def test_a_publisher_whose_clock_stood_still_sends_a_gap_for_a_new_topic(world):
    suspended_at = world.publisher.clock()
    world.publisher.clock = lambda: suspended_at
    world.now += 100
    add_unannounced(world, "x")
    world.publish("x")
    world.subscriber.announce()
    world.settle()
    assert received(world) == [BEHIND]


def test_an_evicted_message_is_a_gap_that_is_not_blamed_on_the_rate_limit(world):
    add_unannounced(world, "x")
    world.publish("x")
    world.now += log.LOG_SECONDS + 1
    world.publish("x")
    world.subscriber.announce()
    world.settle()
    assert received(world) == [BEHIND, 2]
    assert world.listener.counters["topic_replay_limited"] == 0


def test_the_log_does_not_grow_with_the_topics_that_it_has_evicted(monkeypatch):
    monkeypatch.setattr(log, "BUCKETS", 4)
    messages = log.MessageLog()
    for stamp in range(1, 1000):
        messages.append(stamp, b"topic %d" % stamp, wire.MESSAGE, b"")
    messages.evict(log.LOG_SECONDS + 1)
    assert len(pickle.dumps(messages)) < 1000
    assert messages.read(b"topic 7", 0, ALL).preceding >= 7


def test_a_message_right_behind_a_replay_does_not_overtake_it(world):
    add_unannounced(world, "x")
    world.publish("xw")
    exchange(world)
    world.publish("w")
    exchange(world)
    assert received(world) == [1, 2, 3]


def test_a_held_message_is_delivered_once_the_replay_has_passed_it(world):
    add_unannounced(world, "xy")
    world.publish("xwx")
    exchange(world)
    world.deliver(world.reader, 2 * MESSAGE_BYTES)
    assert received(world) == [1, 2, 3]


def test_a_gap_at_the_start_of_a_replay_lets_no_held_message_overtake_the_rest(monkeypatch):
    monkeypatch.setattr(publisher, "REPLAY_BURST", log.ENTRY_OVERHEAD + 10)  # one message
    world = confirmed_world()
    add_unannounced(world, "xy")
    world.publish("xwy")
    exchange(world)
    world.deliver(world.reader, wire.HEADER.size)
    world.settle()
    assert received(world) == [1, 2, BEHIND]


def test_a_connection_that_breaks_within_a_replay_repeats_no_message(world):
    add_unannounced(world, "x")
    world.publish("xwx")
    exchange(world)
    world.deliver(world.reader, MESSAGE_BYTES)
    world.connect()
    world.settle()
    assert received(world) == [1, 2, 3]


def test_a_confirmed_topic_has_no_gap_because_another_one_is_unconfirmed(world):
    world.publish("wy")
    world.now += 1
    world.subscriber.add(world.queues[1], "x")
    world.publisher.set_sealed(True)
    world.deliver(world.reader, ALL)
    world.subscriber.unfollow(world.feed, has_failed=False)
    assert received(world) == [1]


def test_a_topic_for_which_no_message_is_held_keeps_waiting_for_its_round(world):
    world.publish("w")
    world.now += 1
    add_unannounced(world, "x")
    exchange(world)
    assert received(world) == [1]
    world.publish("x")
    assert not world.reader.has_data


def test_a_held_message_of_a_dropped_topic_is_not_delivered(world):
    add_unannounced(world, "x")
    world.publish("xw")
    exchange(world)
    world.toggle(0, "w")
    world.settle()
    assert received(world) == [1]


@pytest.mark.parametrize("is_owed", [False, True])
def test_the_publisher_counts_what_a_topic_missed_that_was_dropped_before_its_replay(
    world, is_owed
):
    add_unannounced(world, "x")
    world.publish("x" if is_owed else "y")
    world.now += 1
    world.toggle(0, "x")
    world.settle()
    assert world.listener.counters["topic_missed"] == is_owed


def test_a_topic_that_is_dropped_before_a_publisher_has_responded_is_never_mentioned():
    world = World()
    world.subscriber.follow("not dialled yet")
    world.toggle(0, "x")
    world.toggle(0, "x")
    assert not world.channel.has_data


def test_the_records_behind_one_that_overflows_the_connection_are_not_handled(world, monkeypatch):
    monkeypatch.setattr(wire, "UNSENT_BYTES_MAX", 0)
    start = wire.HEADER.pack(wire.START, 1, 0, 0)  # its watermark closes the connection
    subscribe = wire.HEADER.pack(wire.SUBSCRIBE, 2, 0, 1) + b"x"
    world.reader.receive_data(start + subscribe + wire.HEADER.pack(wire.START, 2, 0, 0))
    assert world.reader.is_closed
    assert list(world.reader.numbers) == [b"w"]


# -- the ends of processes --------------------------------------------------------------


@pytest.mark.parametrize(("has_failed", "expected"), [(False, []), (True, [GONE])])
def test_the_end_of_a_log_counts_only_if_its_publisher_cannot_have_revoked_it(
    world, has_failed, expected
):
    world.publisher.set_sealed(True)
    world.settle()
    world.subscriber.unfollow(world.feed, has_failed=has_failed)
    assert received(world) == expected


def test_the_end_of_a_log_says_nothing_about_a_later_process_that_was_never_read(world):
    world.publisher.set_sealed(True)
    world.settle()
    world.subscriber.record_life(world.feed, world.life + 1)
    assert not world.feed.is_complete
    world.subscriber.unfollow(world.feed, has_failed=False)
    assert received(world) == [GONE]


@pytest.mark.parametrize("life", [0, 2], ids=["unknown", "the same"])
def test_further_news_of_a_process_that_has_not_responded_yet_is_no_gap(world, life):
    world.subscriber.record_life(world.feed, 2)
    world.subscriber.record_life(world.feed, life)
    assert received(world) == []


def test_a_restart_that_only_a_new_connection_shows_is_a_gap(world):
    world.start()
    world.publish("w")
    world.settle()
    assert received(world) == [GONE, 1]
