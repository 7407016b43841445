"""When messages enter the log, how they are read, and what becomes of readers' connections."""

import pytest
import trio
from trio.testing import assert_checkpoints, wait_all_tasks_blocked

from tests.runtime.topics.scripted import ScriptedStream, answers, arrived
from trio_gossip import LocalProtocolError, MemberFailed, MemberLeft, MemberUpdated, Reason
from trio_gossip._runtime.topics.messages import STREAK_MAX, Messages
from trio_gossip._runtime.topics.peers import SUBSCRIBES_TO_NOTHING
from trio_gossip.codec.messages import ServiceAnswer
from trio_gossip.services._topics.log import LOG_SECONDS

HAS_NO_SUBSCRIPTIONS = answers(ServiceAnswer(SUBSCRIBES_TO_NOTHING))


async def test_an_unhashable_topic_gets_the_same_error_as_any_other_type(host):
    with pytest.raises(TypeError, match="a topic must be a str, not list"):
        host.hub.publish(["t"], b"")


async def test_a_lone_message_is_sent_at_once_and_a_burst_as_one_batch(host):
    for _ in range(10):
        host.hub.publish("t", b"")
    assert host.counters["topic_published"] == 1
    await wait_all_tasks_blocked()
    assert host.counters["topic_published"] == 10


async def test_a_message_right_after_a_flush_does_not_wait_while_readers_expect_none(host):
    host.dials = [HAS_NO_SUBSCRIPTIONS]
    host.hub.publish("t", b"1")
    await host.hub.confirm()
    host.hub.publish("t", b"2")
    assert not host.hub.publisher.is_idle


async def test_the_log_of_a_publisher_without_readers_is_emptied_in_time(host):
    host.hub.publish("t", b"1")
    await trio.sleep(2 * LOG_SECONDS)
    assert host.hub.publisher.log.size == 0


async def test_the_end_of_the_log_covers_the_messages_that_waited_for_their_batch(host):
    for payload in (b"lone", b"batched"):
        host.hub.publish("t", payload)
    host.report(MemberLeft, "me")
    await wait_all_tasks_blocked()
    assert host.hub.publisher.newest < host.hub.publisher.wanted


async def test_a_member_publishes_again_once_a_join_has_called_off_its_drain(host):
    host.dials = [HAS_NO_SUBSCRIPTIONS]
    host.hub.publish("t", b"1")
    await host.draining.drain()
    host.draining.resume()
    host.hub.publish("t", b"2")
    await wait_all_tasks_blocked()
    assert host.counters["topic_published"] == 2


async def test_a_member_that_has_left_cannot_publish_before_its_join_has_succeeded(host):
    await host.draining.drain()
    host.report(MemberLeft, "me")
    host.draining.resume()
    with pytest.raises(LocalProtocolError, match="has left"):
        host.hub.publish("t", b"1")


async def test_a_connection_that_ends_is_forgotten_but_its_replacement_is_not(host):
    streams = [ScriptedStream(), ScriptedStream()]
    for stream in streams:
        host.nursery.start_soon(host.hub.serve, "a", b"", stream)
        await wait_all_tasks_blocked()
    assert not host.hub.publisher.readers["a"].is_closed
    streams[1].push(b"")
    await wait_all_tasks_blocked()
    assert not host.hub.publisher.readers


@pytest.mark.parametrize(
    ("event_type", "reason", "warnings"),
    [
        (MemberFailed, Reason.SUSPICION_EXPIRED, 1),
        (MemberFailed, Reason.RESTARTED, 0),
        (MemberUpdated, Reason.ANNOUNCED, 0),
    ],
)
async def test_only_a_reader_that_may_be_cut_off_counts_as_stranded(
    host, event_type, reason, warnings
):
    host.hub.publisher.accept("a", 1)
    host.report(event_type, reason=reason)
    host.hub.publish("t", b"1")
    assert host.counters["topic_stranded"] == len(host.remarks) == warnings


async def test_a_subscription_gets_no_own_message_that_was_waiting_for_its_batch(host):
    for payload in (b"lone", b"batched"):
        host.hub.publish("t", payload)
    messages = host.subscribe("t")
    host.hub.publish("t", b"after")
    assert await arrived(messages) == [b"after"]


@pytest.mark.parametrize("ended", ["subscription", "member"])
async def test_a_topic_that_is_added_after_the_end_is_not_kept(host, ended):
    messages = host.subscribe()
    if ended == "subscription":
        messages.close()
    else:
        host.stopped = True
    messages.add("t")
    assert not host.hub.subscriber.by_topic


async def test_the_end_of_a_subscription_lets_other_tasks_run(host):
    messages = host.subscribe()
    messages.close()
    with assert_checkpoints():
        assert await anext(messages, "ended") == "ended"


async def test_a_long_backlog_lets_other_tasks_run(host):
    messages = host.subscribe("t")
    for _ in range(STREAK_MAX):
        host.hub.publish("t", b"")
    host.hub.flush()
    with assert_checkpoints():
        for _ in range(STREAK_MAX):
            await anext(messages)


async def test_a_cancelled_task_reads_no_message_although_one_is_waiting(host):
    messages = host.subscribe("t")
    host.hub.publish("t", b"1")
    with trio.CancelScope() as scope:
        scope.cancel()
        await anext(messages)
    assert await arrived(messages) == [b"1"]


async def test_reads_that_time_out_leave_nothing_behind(host):
    queue = host.hub.subscriber.open(1000, yields_gaps=True)
    messages = Messages(host.hub, queue)
    assert await arrived(messages) == []
    assert not queue.waiters
