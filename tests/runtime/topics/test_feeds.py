"""When a subscriber dials a publisher, when it stops, and which gap it then reports."""

import errno

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.topics.scripted import (
    STREAM_TIMEOUT,
    Process,
    ScriptedStream,
    answers,
    arrived,
    fails,
    framed,
)
from trio_gossip import MemberFailed, MemberJoined, MemberLeft, MemberReaped, MemberUpdated, Reason
from trio_gossip._model.failures import DialFailure, RefusalReason
from trio_gossip._runtime.topics.feeds import REPLACED_SECONDS
from trio_gossip.codec.messages import Refusal
from trio_gossip.transport import DialError

PORT_CLOSED = fails(DialFailure.REFUSED)
BUSY = Refusal(RefusalReason.BUSY, "busy")


async def follow_idle(host):
    """Return a process that has flushed its message, and a subscription that has read it."""
    process = Process()
    messages = await host.follow(process)
    process.publish(b"1")
    process.publisher.request_confirmation()
    assert await arrived(messages) == [b"1"]
    return process, messages


async def follow_sealed(host):
    """Return a process that has ended its log, and a subscription that knows it."""
    process = Process()
    messages = await host.follow(process)
    process.publisher.set_sealed(True)
    await wait_all_tasks_blocked()
    return process, messages


async def end_connection(host, process, *dials):
    host.dials = list(dials)
    process.stream.push(b"")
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
async def test_an_idle_process_that_has_certainly_ended_leaves_no_gap(host, dials):
    process, messages = await follow_idle(host)
    await end_connection(host, process, *dials)
    host.report(MemberFailed)
    assert await arrived(messages, 2 * STREAM_TIMEOUT) == []


class ResetWhenClosed(ScriptedStream):
    async def aclose(self):
        raise trio.BrokenResourceError


async def refuses_and_resets():
    return ResetWhenClosed(framed(BUSY))


@pytest.mark.parametrize(
    "dial",
    [answers(BUSY), refuses_and_resets, fails(DialFailure.UNREACHABLE)],
    ids=["refuses", "refuses and resets", "is cut off"],
)
async def test_an_idle_process_that_may_have_outlived_its_connection_leaves_a_gap(host, dial):
    process, messages = await follow_idle(host)
    process.lose_output()
    process.publish(b"unseen")
    await end_connection(host, process, dial, PORT_CLOSED)
    host.report(MemberFailed)
    assert await arrived(messages) == ["gone"]


async def test_a_reset_may_have_swallowed_the_end_of_the_idleness(host):
    process, messages = await follow_idle(host)
    host.dials = [PORT_CLOSED]
    process.stream.push(trio.BrokenResourceError())
    await trio.sleep(0.1)
    host.report(MemberFailed)
    assert await arrived(messages) == ["gone"]


@pytest.mark.long
async def test_the_failure_of_an_idle_process_may_be_known_before_its_connection_ends(host):
    process, messages = await follow_idle(host)
    host.report(MemberFailed)
    await end_connection(host, process, PORT_CLOSED)
    assert await arrived(messages, 2 * STREAM_TIMEOUT) == []


async def test_an_idle_publisher_that_is_reaped_is_not_read_any_longer(host):
    process, _ = await follow_idle(host)
    host.report(MemberReaped)
    await wait_all_tasks_blocked()
    assert process.stream.is_closed


async def test_the_failure_of_a_busy_publisher_is_a_gap_at_once(host):
    messages = await host.follow(Process())
    host.report(MemberFailed)
    assert await arrived(messages) == ["gone"]


# -- joins and restarts -----------------------------------------------------------------


async def test_a_member_that_never_subscribes_dials_nobody(host):
    host.report(MemberJoined)
    await wait_all_tasks_blocked()
    assert host.dialled == 0


async def test_a_publisher_that_returns_from_a_failure_is_read_again(host):
    process = Process()
    messages = await host.follow(process)
    host.report(MemberFailed)
    host.report(MemberJoined)
    process.publish(b"1")
    assert await arrived(messages) == ["gone", b"1"]


@pytest.mark.parametrize("is_dialling", [False, True])
async def test_a_new_process_does_not_wait_for_the_dial_to_its_predecessor(host, is_dialling):
    messages = host.subscribe("t")
    if is_dialling:
        await wait_all_tasks_blocked()
    successor = Process(life=2)
    host.dials = [successor.dial]
    host.report(MemberJoined, life=2)
    successor.publish(b"1")
    assert await arrived(messages) == ["gone", b"1"]


async def test_a_publisher_that_keeps_changing_its_tags_is_dialled_once(host):
    process = Process()

    async def slow_dial():
        await trio.sleep(1)
        return await process.dial()

    host.dials = [slow_dial]
    messages = host.subscribe("t")
    process.publish(b"1")
    for _ in range(5):
        await trio.sleep(0.6)
        host.report(MemberUpdated)
    assert (await arrived(messages), host.dialled) == ([b"1"], 1)


async def test_the_last_messages_of_a_replaced_process_precede_those_of_its_successor(host):
    process = Process()
    messages = await host.follow(process)
    successor = Process(life=2)
    host.dials = [successor.dial]
    host.report(MemberJoined, life=2)
    successor.publish(b"new")
    await trio.sleep(REPLACED_SECONDS / 2)
    process.publish(b"late")
    assert await arrived(messages, REPLACED_SECONDS) == [b"late", "gone", b"new"]


async def test_a_restart_after_the_end_of_the_log_is_no_gap(host):
    process, messages = await follow_sealed(host)
    host.report(MemberFailed, reason=Reason.RESTARTED)
    host.report(MemberJoined, life=2)
    await end_connection(host, process, Process(life=2).dial)
    assert await arrived(messages) == []


async def test_a_restart_that_the_connection_has_shown_first_is_only_one_gap(host):
    process = Process()
    messages = await host.follow(process)
    await end_connection(host, process, Process(life=2).dial)
    assert await arrived(messages) == ["gone"]
    host.report(MemberFailed, reason=Reason.RESTARTED)
    host.report(MemberJoined, life=2)
    assert await arrived(messages) == []


# -- leaves -----------------------------------------------------------------------------


async def test_what_a_process_publishes_unseen_between_two_leaves_is_a_gap(host):
    process, messages = await follow_sealed(host)
    process.lose_output()
    host.report(MemberLeft)
    host.report(MemberJoined)
    process.publisher.set_sealed(False)
    process.publish(b"unseen")
    host.report(MemberLeft)
    await end_connection(host, process, PORT_CLOSED)
    assert await arrived(messages) == ["gone"]


async def test_a_change_of_tags_during_a_drain_causes_no_gap(host):
    process, messages = await follow_sealed(host)
    host.report(MemberUpdated)
    host.report(MemberLeft)
    await end_connection(host, process, PORT_CLOSED)
    assert await arrived(messages) == []


async def test_the_return_of_a_successor_does_not_revoke_the_end_of_its_predecessor(host):
    process, messages = await follow_sealed(host)
    await end_connection(host, process, PORT_CLOSED)
    for event_type in (MemberJoined, MemberLeft, MemberJoined):
        host.report(event_type, life=2)
    host.dials = [Process(life=2).dial]
    assert await arrived(messages, 1) == []


async def test_a_publisher_that_calls_off_its_drain_is_still_read(host):
    process, messages = await follow_sealed(host)
    await end_connection(host, process, process.dial)
    process.publisher.set_sealed(False)
    process.publish(b"1")
    assert await arrived(messages) == [b"1"]


async def test_the_last_messages_of_a_member_that_has_left_are_fetched(host):
    process = Process()
    messages = await host.follow(process)
    process.lose_output()
    process.publish(b"last")
    process.publisher.set_sealed(True)
    host.report(MemberLeft)
    await end_connection(host, process, process.dial)
    assert await arrived(messages, 2 * STREAM_TIMEOUT) == [b"last"]


async def test_a_member_that_has_left_is_given_up_after_one_more_dial(host):
    process = Process()
    messages = await host.follow(process)
    host.report(MemberLeft)
    await end_connection(host, process, PORT_CLOSED)
    assert (await arrived(messages), host.dialled) == (["gone"], 2)


async def test_a_member_that_returns_during_its_last_dial_is_dialled_again(host):
    process = Process()
    messages = await host.follow(process)

    async def returns_meanwhile():
        host.report(MemberJoined)
        return await PORT_CLOSED()

    host.report(MemberLeft)
    await end_connection(host, process, returns_meanwhile, process.dial)
    process.publish(b"1")
    assert await arrived(messages) == [b"1"]


async def test_a_member_that_returns_just_as_it_is_given_up_is_read_again(host):
    process = Process()
    messages = await host.follow(process)

    async def return_while_closing():
        host.report(MemberJoined)

    process.stream.aclose = return_while_closing
    host.report(MemberLeft)
    assert await arrived(messages, STREAM_TIMEOUT + 1) == ["gone"]
    process.publish(b"1")
    assert await arrived(messages) == [b"1"]


# -- publishers that cannot be read -----------------------------------------------------


async def test_a_connection_that_breaks_after_a_long_time_causes_no_gap(host):
    process = Process()
    messages = await host.follow(process)
    await trio.sleep(2 * STREAM_TIMEOUT)
    await end_connection(host, process, PORT_CLOSED, process.dial)
    assert await arrived(messages) == []


async def test_a_live_publisher_that_cannot_be_read_is_a_gap_in_each_period(host):
    host.dials = [PORT_CLOSED]
    messages = host.subscribe("t")
    assert await arrived(messages, STREAM_TIMEOUT / 2) == []
    assert await arrived(messages, 2 * STREAM_TIMEOUT) == ["unreachable"] * 2
    assert len(host.remarks) == 2


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (OSError(errno.EMFILE, "too many files"), f"[Errno {errno.EMFILE}] too many files"),
        (trio.ClosedResourceError(), "ClosedResourceError"),
        (DialError(DialFailure.HANDSHAKE, "wrong key"), "handshake failed (wrong key)"),
        (OSError(errno.ECONNRESET, "reset"), "connection reset"),
    ],
)
async def test_the_warning_about_an_unreadable_publisher_says_what_happened(host, error, reason):
    async def dial():
        raise error

    host.dials = [dial]
    await arrived(host.subscribe("t"), 1.5 * STREAM_TIMEOUT)
    assert [remark.text.partition(": ")[2] for remark in host.remarks] == [reason]


async def test_a_member_that_leaves_during_a_hanging_dial_is_only_reported_as_gone(host):
    messages = host.subscribe("t")
    await trio.sleep(1)
    host.report(MemberLeft)
    assert await arrived(messages, 2 * STREAM_TIMEOUT) == ["gone"]


async def test_an_unreadable_publisher_is_not_logged_once_all_subscriptions_are_closed(host):
    host.subscribe("t").close()
    await trio.sleep(2 * STREAM_TIMEOUT)
    assert host.remarks == []
