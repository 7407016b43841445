"""A topic is failing while its invalid or unreachable gaps keep coming, and only then."""

from unittest.mock import Mock

import pytest

from trio_gossip.services._topics.outages import TopicOutages
from trio_gossip.services._topics.subscriber import FeedChannel, Subscriber


@pytest.fixture
def subscriber():
    made = Subscriber("a", Mock(return_value=0.0), Mock())
    made.add(made.open(1024, yields_gaps=False), "news")
    return made


INVALID_GAPS = {
    "half a minute": (range(31), 30, True),
    "rare messages": ([0, 50, 100], 100, True),
    "recent": (range(31), 90, True),
    "over": (range(31), 91, False),
    "too short": (range(30), 45, False),
    "one message": ([0], 40, False),
    "two messages with three subscriptions": ([0, 0, 0, 40, 40, 40], 40, False),
    "far apart": ([0, 70, 140], 140, False),
}


@pytest.mark.parametrize("case", INVALID_GAPS)
def test_invalid_gaps_must_keep_coming(subscriber, case):
    times, now, is_failing = INVALID_GAPS[case]
    outages = TopicOutages(subscriber)
    for time in times:
        outages.record_invalid("news", "b", time)
        outages.record_invalid("unsubscribed", "b", time)
    assert outages.failing({"b"}, now) == ([("news", "invalid", "b")] if is_failing else [])


def test_topics_beyond_the_limit_are_counted_and_hide_no_outage(subscriber, monkeypatch):
    monkeypatch.setattr("trio_gossip.services._topics.outages.INVALID_TOPICS_MAX", 1)
    outages = TopicOutages(subscriber)
    for time in range(31):
        outages.record_invalid("news", "b", time)
        outages.record_invalid("other", "b", time)
    assert outages.failing({"b"}, 30)
    subscriber.increment.assert_called_with("topic_gap_untracked", 1)


def test_a_live_publisher_is_unreachable_from_half_a_minute_until_it_is_read(subscriber):
    outages = TopicOutages(subscriber)
    feed = subscriber.follow("b")
    for time in (0, 10, 20):
        subscriber.clock.return_value = time
        feed.connect(FeedChannel(subscriber, feed))
        subscriber.unreachable(feed)
    assert outages.failing({"b"}, 29) == []
    assert outages.failing({"b"}, 30) == [("news", "unreachable", "b")]
    assert outages.failing(set(), 30) == []

    feed.connect(FeedChannel(subscriber, feed))
    feed.channel.has_progressed = True
    assert outages.failing({"b"}, 31) == []
    feed.connect(FeedChannel(subscriber, feed))
    assert outages.failing({"b"}, 32) == []
