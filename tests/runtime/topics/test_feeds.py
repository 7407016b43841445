"""When a subscriber dials a publisher, when it stops, and which gap it then reports."""

import errno

import pytest
import trio
from trio.testing import memory_stream_pair, wait_all_tasks_blocked

from tests.runtime.raw_streams import encoded
from tests.runtime.topics.scripted import (
    STREAM_TIMEOUT,
    Process,
    answers,
    arrived,
    expect,
    fails,
    follow,
    subscribe,
)
from trio_gossip._model.failures import DialFailure, RefusalReason
from trio_gossip._runtime.topics.feeds import REPLACED_SECONDS
from trio_gossip.codec._services import TOPICS_CAPABILITY
from trio_gossip.codec.messages import Refusal
from trio_gossip.transport import DialError

PORT_CLOSED = fails(DialFailure.REFUSED)
BUSY = Refusal(RefusalReason.BUSY, "busy")


async def follow_idle(me):
    """Return a process that has flushed its message, and a subscription that has read it."""
    process, messages = await follow(me)
    process.publish(b"1")
    process.publisher.request_confirmation()
    assert await arrived(messages) == [b"1"]
    return process, messages


async def follow_sealed(me):
    """Return a process that has ended its log, and a subscription that knows it."""
    process, messages = await follow(me)
    process.publisher.set_sealed(True)
    await wait_all_tasks_blocked()
    return process, messages


async def end_connection(a, process, *dials):
    expect(a, *dials)
    await process.far.stream.aclose()
    await trio.sleep(0.1)


# -- idle publishers --------------------------------------------------------------------


@pytest.mark.parametrize(
    "dials",
    [
        pytest.param([PORT_CLOSED], id="its port is closed"),
        pytest.param([answers(Refusal(RefusalReason.WRONG_MEMBER, "b"))], id="another has it"),
        pytest.param([answers(), PORT_CLOSED], id="a dial is closed as it exits"),
        pytest.param([fails(DialFailure.RESET), PORT_CLOSED], id="a dial is reset as it exits"),
    ],
)
async def test_an_idle_process_that_has_certainly_ended_leaves_no_gap(me, a, dials):
    process, messages = await follow_idle(me)
    await end_connection(a, process, *dials)
    a.fail()
    assert await arrived(messages, 2 * STREAM_TIMEOUT) == []


async def refuses_and_resets():
    async def reset():
        raise trio.BrokenResourceError

    stream, far = memory_stream_pair()
    await far.send_all(encoded([BUSY]))
    stream.aclose = reset
    return stream


@pytest.mark.parametrize(
    "dial",
    [answers(BUSY), refuses_and_resets, fails(DialFailure.UNREACHABLE)],
    ids=["refuses", "refuses and resets", "is cut off"],
)
async def test_an_idle_process_that_may_have_outlived_its_connection_leaves_a_gap(me, a, dial):
    process, messages = await follow_idle(me)
    process.lose_output()
    process.publish(b"unseen")
    await end_connection(a, process, dial, PORT_CLOSED)
    a.fail()
    assert await arrived(messages) == ["gone"]


async def test_a_reset_may_have_swallowed_the_end_of_the_idleness(me, a):
    process, messages = await follow_idle(me)
    expect(a, PORT_CLOSED)
    await process.far.stream.abort()
    await trio.sleep(0.1)
    a.fail()
    assert await arrived(messages) == ["gone"]


@pytest.mark.long
async def test_the_failure_of_an_idle_process_may_be_known_before_its_connection_ends(me, a):
    process, messages = await follow_idle(me)
    a.fail()
    await end_connection(a, process, PORT_CLOSED)
    assert await arrived(messages, 2 * STREAM_TIMEOUT) == []


@pytest.mark.parametrize("settings", [{"stream_timeout": 60}], ids=["before it is given up"])
async def test_an_idle_publisher_that_is_reaped_is_not_read_any_longer(me, a):
    process, _ = await follow_idle(me)
    a.fail()
    await trio.sleep(me.config.reap_time + 1)
    assert process.far.is_closed


async def test_the_failure_of_a_busy_publisher_is_a_gap_at_once(me, a):
    _, messages = await follow(me)
    a.fail()
    assert await arrived(messages) == ["gone"]


# -- joins and restarts -----------------------------------------------------------------


async def test_a_member_that_never_subscribes_dials_nobody(me, hub):
    hub.publish("t", b"1")
    b = me.add("b", capabilities=TOPICS_CAPABILITY)
    await wait_all_tasks_blocked()
    assert b.dialled == 0


async def test_a_publisher_that_returns_from_a_failure_is_read_again(me, a):
    process, messages = await follow(me)
    a.fail()
    a.announce()
    process.publish(b"1")
    assert await arrived(messages) == ["gone", b"1"]


@pytest.mark.parametrize("is_dialling", [False, True])
async def test_a_new_process_does_not_wait_for_the_dial_to_its_predecessor(me, a, is_dialling):
    messages = subscribe(me)
    if is_dialling:
        await wait_all_tasks_blocked()
    successor = Process(restarts=1)
    expect(a, successor.dial)
    a.leave()
    a.restart()
    successor.publish(b"1")
    assert await arrived(messages) == ["gone", b"1"]


async def test_a_publisher_that_keeps_changing_its_tags_is_dialled_once(me, a):
    process = Process()

    async def slow_dial():
        await trio.sleep(1)
        return await process.dial()

    expect(a, slow_dial)
    messages = subscribe(me)
    process.publish(b"1")
    for number in range(5):
        await trio.sleep(0.6)
        a.announce(tags={"number": str(number)})
    assert (await arrived(messages), a.dialled) == ([b"1"], 1)


async def test_the_last_messages_of_a_replaced_process_precede_those_of_its_successor(me, a):
    process, messages = await follow(me)
    successor = Process(restarts=1)
    expect(a, successor.dial)
    a.leave()
    a.restart()
    successor.publish(b"new")
    await trio.sleep(REPLACED_SECONDS / 2)
    process.publish(b"late")
    assert await arrived(messages, REPLACED_SECONDS) == [b"late", "gone", b"new"]


async def test_a_restart_after_the_end_of_the_log_is_no_gap(me, a):
    process, messages = await follow_sealed(me)
    a.restart()
    await end_connection(a, process, Process(restarts=1).dial)
    assert await arrived(messages) == []


async def test_a_restart_that_the_connection_has_shown_first_is_only_one_gap(me, a):
    process, messages = await follow(me)
    await end_connection(a, process, Process(restarts=1).dial)
    assert await arrived(messages) == ["gone"]
    a.restart()
    assert await arrived(messages) == []


# -- leaves -----------------------------------------------------------------------------


async def test_what_a_process_publishes_unseen_between_two_leaves_is_a_gap(me, a):
    process, messages = await follow_sealed(me)
    process.lose_output()
    a.leave()
    a.announce()
    process.publisher.set_sealed(False)
    process.publish(b"unseen")
    a.leave()
    await end_connection(a, process, PORT_CLOSED)
    assert await arrived(messages) == ["gone"]


async def test_a_change_of_tags_during_a_drain_causes_no_gap(me, a):
    process, messages = await follow_sealed(me)
    a.announce(tags={"role": "db"})
    a.leave()
    await end_connection(a, process, PORT_CLOSED)
    assert await arrived(messages) == []


async def test_the_return_of_a_successor_does_not_revoke_the_end_of_its_predecessor(me, a):
    process, messages = await follow_sealed(me)
    await end_connection(a, process, PORT_CLOSED)
    a.restart()
    a.leave()
    a.announce()
    expect(a, Process(restarts=1).dial)
    assert await arrived(messages, 1) == []


async def test_a_publisher_that_calls_off_its_drain_is_still_read(me, a):
    process, messages = await follow_sealed(me)
    await end_connection(a, process, process.dial)
    process.publisher.set_sealed(False)
    process.publish(b"1")
    assert await arrived(messages) == [b"1"]


async def test_the_last_messages_of_a_member_that_has_left_are_fetched(me, a):
    process, messages = await follow(me)
    process.lose_output()
    process.publish(b"last")
    process.publisher.set_sealed(True)
    a.leave()
    await end_connection(a, process, process.dial)
    assert await arrived(messages, 2 * STREAM_TIMEOUT) == [b"last"]


async def test_a_member_that_has_left_is_given_up_after_one_more_dial(me, a):
    process, messages = await follow(me)
    a.leave()
    await end_connection(a, process, PORT_CLOSED)
    assert (await arrived(messages), a.dialled) == (["gone"], 2)


async def test_a_member_that_returns_during_its_last_dial_is_dialled_again(me, a):
    process, messages = await follow(me)

    async def returns_meanwhile():
        a.announce()
        return await PORT_CLOSED()

    a.leave()
    await end_connection(a, process, returns_meanwhile, process.dial)
    process.publish(b"1")
    assert await arrived(messages) == [b"1"]


async def test_a_member_that_returns_just_as_it_is_given_up_is_read_again(me, a):
    process, messages = await follow(me)
    a.leave()
    await trio.sleep(STREAM_TIMEOUT)  # the task that reads has been cancelled, but has not ended
    a.announce()
    assert await arrived(messages) == ["gone"]
    process.publish(b"1")
    assert await arrived(messages) == [b"1"]


# -- publishers that cannot be read -----------------------------------------------------


async def test_a_connection_that_breaks_after_a_long_time_causes_no_gap(me, a):
    process, messages = await follow(me)
    await trio.sleep(2 * STREAM_TIMEOUT)
    await end_connection(a, process, PORT_CLOSED, process.dial)
    assert await arrived(messages) == []


async def test_a_live_publisher_that_cannot_be_read_is_a_gap_in_each_period(me, a):
    expect(a, PORT_CLOSED)
    messages = subscribe(me)
    assert await arrived(messages, STREAM_TIMEOUT / 2) == []
    assert await arrived(messages, 2 * STREAM_TIMEOUT) == ["unreachable"] * 2
    assert len(me.warnings) == 1  # the log leaves out a repetition


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (OSError(errno.EMFILE, "too many files"), f"[Errno {errno.EMFILE}] too many files"),
        (trio.ClosedResourceError(), "ClosedResourceError"),
        (DialError(DialFailure.HANDSHAKE, "wrong key"), "handshake failed (wrong key)"),
        (OSError(errno.ECONNRESET, "reset"), "connection reset"),
    ],
)
async def test_the_warning_about_an_unreadable_publisher_says_what_happened(me, a, error, reason):
    async def dial():
        raise error

    expect(a, dial)
    await arrived(subscribe(me), 1.5 * STREAM_TIMEOUT)
    assert [text.partition(": ")[2] for text in me.warnings] == [reason]


async def test_a_member_that_leaves_during_a_hanging_dial_is_only_reported_as_gone(me, a):
    messages = subscribe(me)
    await trio.sleep(1)
    a.leave()
    assert await arrived(messages, 2 * STREAM_TIMEOUT) == ["gone"]


async def test_an_unreadable_publisher_is_not_logged_once_all_subscriptions_are_closed(me):
    subscribe(me).close()
    await trio.sleep(2 * STREAM_TIMEOUT)
    assert me.warnings == []
