"""When messages enter the log, how they are read, and what becomes of readers' connections."""

import pytest
import trio
from trio.testing import assert_checkpoints, wait_all_tasks_blocked

from tests.runtime.topics.scripted import answers, arrived, connect, expect, subscribe
from trio_gossip import LocalProtocolError
from trio_gossip._runtime.topics.messages import STREAK_MAX, Messages
from trio_gossip._runtime.topics.peers import SUBSCRIBES_TO_NOTHING
from trio_gossip.codec.messages import ServiceAnswer
from trio_gossip.services._topics.log import LOG_SECONDS

HAS_NO_SUBSCRIPTIONS = answers(ServiceAnswer(SUBSCRIBES_TO_NOTHING))


async def test_an_unhashable_topic_gets_the_same_error_as_any_other_type(hub):
    with pytest.raises(TypeError, match="a topic must be a str, not list"):
        hub.publish(["t"], b"")


async def test_a_lone_message_is_sent_at_once_and_a_burst_as_one_batch(me, hub):
    for _ in range(10):
        hub.publish("t", b"")
    assert me.counters["topic_published"] == 1
    await wait_all_tasks_blocked()
    assert me.counters["topic_published"] == 10


async def test_a_message_right_after_a_flush_does_not_wait_while_readers_expect_none(a, hub):
    expect(a, HAS_NO_SUBSCRIPTIONS)
    hub.publish("t", b"1")
    await hub.confirm()
    hub.publish("t", b"2")
    assert not hub.publisher.is_idle


async def test_the_log_of_a_publisher_without_readers_is_emptied_in_time(hub):
    hub.publish("t", b"1")
    await trio.sleep(2 * LOG_SECONDS)
    assert hub.publisher.log.size == 0


async def test_the_end_of_the_log_covers_the_messages_that_waited_for_their_batch(me, hub):
    for payload in (b"lone", b"batched"):
        hub.publish("t", payload)
    me.driver.submit(me.engine.leave)
    await wait_all_tasks_blocked()
    assert hub.publisher.newest < hub.publisher.wanted


async def test_a_member_publishes_again_once_a_join_has_called_off_its_drain(me, a, hub):
    expect(a, HAS_NO_SUBSCRIPTIONS)
    hub.publish("t", b"1")
    await me.features.draining.drain()
    me.features.draining.resume()
    hub.publish("t", b"2")
    await wait_all_tasks_blocked()
    assert me.counters["topic_published"] == 2


async def test_a_member_that_has_left_cannot_publish_before_its_join_has_succeeded(me, hub):
    await me.features.draining.drain()
    me.driver.submit(me.engine.leave)
    me.features.draining.resume()
    with pytest.raises(LocalProtocolError, match="has left"):
        hub.publish("t", b"1")


async def test_a_connection_that_ends_is_forgotten_but_its_replacement_is_not(a, hub):
    await connect(a)
    replacement = await connect(a)
    assert not hub.publisher.readers["a"].is_closed
    await replacement.hang_up()
    assert not hub.publisher.readers


@pytest.mark.parametrize(("change", "warnings"), [("fail", 1), ("restart", 0), ("suspect", 0)])
async def test_only_a_reader_that_may_be_cut_off_counts_as_stranded(me, a, hub, change, warnings):
    await connect(a)
    getattr(a, change)()
    hub.publish("t", b"1")
    assert me.counters["topic_stranded"] == len(me.warnings) == warnings


async def test_a_subscription_gets_no_own_message_that_was_waiting_for_its_batch(me, hub):
    for payload in (b"lone", b"batched"):
        hub.publish("t", payload)
    messages = subscribe(me)
    hub.publish("t", b"after")
    assert await arrived(messages) == [b"after"]


@pytest.mark.parametrize("ended", ["subscription", "member"])
async def test_a_topic_that_is_added_after_the_end_is_not_kept(me, hub, ended):
    messages = me.cluster.subscribe()
    if ended == "subscription":
        messages.close()
    else:
        me.driver.stopped = True  # this comes before the end of its subscriptions
    messages.add("t")
    assert not hub.subscriber.by_topic


async def test_the_end_of_a_subscription_lets_other_tasks_run(me):
    messages = me.cluster.subscribe()
    messages.close()
    with assert_checkpoints():
        assert await anext(messages, "ended") == "ended"


async def test_a_long_backlog_lets_other_tasks_run(me, hub):
    messages = subscribe(me)
    for _ in range(STREAK_MAX):
        hub.publish("t", b"")
    hub.flush()
    with assert_checkpoints():
        for _ in range(STREAK_MAX):
            await anext(messages)


async def test_a_cancelled_task_reads_no_message_although_one_is_waiting(me, hub):
    messages = subscribe(me)
    hub.publish("t", b"1")
    with trio.CancelScope() as scope:
        scope.cancel()
        await anext(messages)
    assert await arrived(messages) == [b"1"]


async def test_reads_that_time_out_leave_nothing_behind(hub):
    queue = hub.subscriber.open(1000, yields_gaps=True)
    messages = Messages(hub, queue)
    assert await arrived(messages) == []
    assert not queue.waiters
