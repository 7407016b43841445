"""Throttling of repeated warnings in the log."""

from trio_gossip._util.throttle import LogThrottle


def admitted(throttle, times):
    return [now for now in times if throttle.admits("topic", now)]


def test_a_topic_is_admitted_once_per_interval():
    assert admitted(LogThrottle(60), range(200)) == [0, 60, 120, 180]


def test_the_interval_doubles_up_to_its_limit_and_resets_after_silence():
    throttle = LogThrottle(10, 40)
    assert admitted(throttle, range(120)) == [0, 10, 30, 70, 110]
    assert admitted(throttle, range(190, 210)) == [190, 200]


def test_topics_are_throttled_independently_and_the_oldest_is_evicted():
    throttle = LogThrottle(60, topics_max=2)
    assert [throttle.admits(topic, 0) for topic in "abaca"] == [True, True, False, True, True]
