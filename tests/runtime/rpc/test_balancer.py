"""The members that one call of ``ask_any`` tries, and what it concludes from their reactions."""

from contextlib import suppress

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.rpc.connections import accept
from tests.runtime.rpc.scripts import Script, after, begin, hang, refused, unreachable
from trio_gossip import AnswerError, CallTimeoutError, PeerUnreachableError, QuestionRefusedError
from trio_gossip._runtime.jobs.ownership import PREFERRED_MAX
from trio_gossip._runtime.rpc.balancer import RETRY_SECONDS, Balancer
from trio_gossip._runtime.rpc.client import SLOW_DIAL_SECONDS
from trio_gossip._runtime.rpc.deadlines import Deadline
from trio_gossip._runtime.rpc.outliers import ERRORS_TOLERATED
from trio_gossip.services._rpc.caller import TooManyCallsError

BUSY = refused("busy")


@pytest.fixture
def client(client):
    """Return a client for which "b" has the first turn, "c" the second and "d" the third."""
    for turn, name in enumerate("bcd", 1):
        client.outliers.record_turn(name, turn)
    return client


def balancer(client, script, *, again=False, deadline=None):
    names = script.names.copy
    return Balancer(
        client, "tag", names, names, script.ask, handler="work", again=again, deadline=deadline
    )


def record_errors(client, name, count=ERRORS_TOLERATED + 1):
    for _ in range(count):
        client.outliers.record_error(name, "work", trio.current_time())


def is_avoided(client, name):
    return client.outliers.is_avoided(name, "work", trio.current_time())


# -- choosing a member ------------------------------------------------------------------


async def test_an_idle_caller_in_a_large_group_does_not_connect_to_everyone(client, autojump_clock):
    script = Script(**{f"w{number}": [b""] for number in range(PREFERRED_MAX + 5)})
    for _ in script.names:
        await balancer(client, script).ask_now()
    assert len(set(script.asked)) == PREFERRED_MAX


async def test_members_without_a_connection_take_turns(client, autojump_clock):
    script = Script(b=[b""], c=[b""], d=[b""])
    for _ in range(9):
        await balancer(client, script).ask_now()
    assert "".join(script.asked) == "bcd" * 3


async def test_a_member_comes_after_a_busier_one_only_while_its_dial_hangs(
    b, c, client, autojump_clock
):
    script = Script(b=[b"b"], c=[b"c"])
    for _ in range(2):
        client.start_call(c.member, "work", b"", print)
    await accept(c)
    client.start_call(b.member, "work", b"", print)
    assert await balancer(client, script).ask_now() == b"b"
    await trio.sleep(SLOW_DIAL_SECONDS)
    assert await balancer(client, script).ask_now() == b"c"
    await accept(b)
    assert await balancer(client, script).ask_now() == b"b"


async def test_a_member_whose_dial_has_outlasted_its_calls_is_the_last_resort(
    b, client, autojump_clock
):
    cancel = client.start_call(b.member, "work", b"", print)
    cancel()
    client.outliers.record_turn("c", client.next_serial())
    script = Script(b=[b"b"], c=[BUSY])
    await balancer(client, script).ask_now()
    assert script.asked == ["c", "b"]


async def test_a_call_by_name_uses_up_the_turn_of_its_member(b, client, autojump_clock):
    cancel = client.start_call(b.member, "work", b"", print)
    await accept(b)
    cancel()
    assert await balancer(client, Script(b=[b"b"], c=[b"c"])).ask_now() == b"c"


async def test_a_first_attempt_that_was_made_elsewhere_is_not_repeated(client, autojump_clock):
    script = Script(b=[b"b"], c=[b"c"])
    call = balancer(client, script)
    assert await call.resume_after("c", refused("leaving"), wait=False) == b"b"
    assert client.is_unready("c")


@pytest.mark.parametrize("error", [BUSY, TooManyCallsError("full")], ids=["busy", "too many"])
async def test_a_resumed_call_queues_only_if_it_may_wait(client, autojump_clock, error):
    script = Script(b=[after(0, b"b")])
    with pytest.raises(type(error)):
        await balancer(client, script).resume_after("b", error, wait=False)
    assert await balancer(client, script).resume_after("b", error, wait=True) == b"b"


async def test_a_resumed_call_without_another_member_raises_its_first_error(client, autojump_clock):
    with pytest.raises(QuestionRefusedError, match="busy"):
        await balancer(client, Script(b=[b"b"])).resume_after("b", refused("busy"), wait=False)


async def test_a_resumed_call_does_not_run_a_failed_handler_again(client, autojump_clock):
    script = Script(b=[b"b"])
    with pytest.raises(AnswerError):
        await balancer(client, script).resume_after("b", AnswerError("no"), wait=True)
    assert not script.asked


async def test_a_drain_waits_for_a_call_that_has_moved_on(me, nursery, client, autojump_clock):
    results = await begin(nursery, balancer(client, Script(b=[BUSY], c=[after(1)])).ask_now)
    await me.features.draining.drain()
    assert results == [b"done"]


# -- what an attempt says about its member ----------------------------------------------


@pytest.mark.parametrize(
    ("attribute", "value", "errors_left"),
    [
        pytest.param("remote_type", "KeyError", 0, id="a fault counts"),
        pytest.param("_is_invalid_request", True, 1, id="an invalid request does not"),
        pytest.param("_fields", "{}", ERRORS_TOLERATED + 1, id="a declared error is a success"),
    ],
)
async def test_only_faults_of_its_handler_make_a_member_avoided(
    client, autojump_clock, attribute, value, errors_left
):
    error = AnswerError("no")
    setattr(error, attribute, value)
    record_errors(client, "b", ERRORS_TOLERATED)
    with pytest.raises(AnswerError):
        await balancer(client, Script(b=[error])).ask_now()
    for _ in range(errors_left):
        assert not is_avoided(client, "b")
        record_errors(client, "b", 1)
    assert is_avoided(client, "b")


@pytest.mark.parametrize("unresponsive", ["b", None])
async def test_a_timeout_counts_only_against_the_member_that_had_the_request(
    client, autojump_clock, unresponsive
):
    record_errors(client, "b", ERRORS_TOLERATED)
    deadline = Deadline("work", 1)
    deadline.unresponsive = unresponsive
    with pytest.raises(CallTimeoutError):
        await deadline.limit(balancer(client, Script(b=[hang]), deadline=deadline).ask_now())
    assert is_avoided(client, "b") == (unresponsive == "b")


async def test_a_cancellation_does_not_count_against_the_member(client, autojump_clock):
    record_errors(client, "b", ERRORS_TOLERATED)
    with trio.move_on_after(1):
        await balancer(client, Script(b=[hang])).ask_now()
    assert not is_avoided(client, "b")


@pytest.mark.parametrize(("reason", "next_member"), [("leaving", b"c"), ("busy", b"b")])
async def test_later_calls_pass_over_a_leaving_member_but_not_a_busy_one(
    client, autojump_clock, reason, next_member
):
    script = Script(b=[refused(reason), b"b"], c=[b"c"])
    await balancer(client, script).ask_now()
    client.outliers.record_turn("c", client.next_serial())
    assert await balancer(client, script).ask_now() == next_member


# -- members that are not ready ---------------------------------------------------------


@pytest.mark.parametrize(("reason", "asked"), [("no handler", "bcb"), ("busy", "bc")])
async def test_an_unready_member_is_asked_again_only_if_no_ready_one_could_serve(
    client, autojump_clock, reason, asked
):
    script = Script(b=[refused("not ready"), b""], c=[refused(reason)])
    with suppress(QuestionRefusedError):
        await balancer(client, script).ask_now()
    assert "".join(script.asked) == asked


async def test_every_member_has_a_turn_before_an_unready_one_has_its_second(client, autojump_clock):
    client.record_unready("d")
    record_errors(client, "d")
    script = Script(b=[refused("not ready"), b"b"], c=[refused("leaving")], d=[b"d"])
    assert await balancer(client, script).ask_now() == b"d"


# -- the error of a call that nobody takes ----------------------------------------------


@pytest.mark.parametrize(("first", "raised"), [("busy", "busy"), ("leaving", "no handler")])
async def test_the_last_refusal_is_raised_unless_a_member_was_busy(
    client, autojump_clock, first, raised
):
    with pytest.raises(QuestionRefusedError, match=raised):
        await balancer(client, Script(b=[refused(first)], c=[refused("no handler")])).ask_now()


async def test_a_refusal_does_not_hide_that_the_last_attempt_may_have_run(client, autojump_clock):
    script = Script(b=[BUSY], c=[unreachable(may_have_begun=True)])
    with pytest.raises(PeerUnreachableError):
        await balancer(client, script, again=True).ask_now()


# -- waiting for a slot -----------------------------------------------------------------


async def test_a_call_that_no_member_will_ever_take_does_not_wait(client, autojump_clock):
    script = Script(b=[refused("too large")], c=[BUSY, refused("unsupported")])
    with trio.fail_after(60), pytest.raises(QuestionRefusedError, match="too large"):
        await balancer(client, script).ask_when_free()


async def test_a_call_that_is_too_large_for_one_member_waits_for_another(client, autojump_clock):
    script = Script(b=[refused("too large")], c=[BUSY, after(5)])
    assert await balancer(client, script).ask_when_free() == b"done"
    assert script.asked.count("b") == 1


async def test_a_call_waits_for_a_first_member(nursery, client, autojump_clock):
    script = Script(b=[after(0)])
    script.names.clear()
    results = await begin(nursery, balancer(client, script).ask_when_free)
    script.names.append("b")
    client.changed.unpark_all()
    await wait_all_tasks_blocked()
    assert results == [b"done"]


async def test_a_call_keeps_one_place_in_a_queue_whatever_happens_elsewhere(
    nursery, client, autojump_clock
):
    script = Script(b=[BUSY, after(2.5 * RETRY_SECONDS)], c=[BUSY])
    results = await begin(nursery, balancer(client, script).ask_when_free)
    client.changed.unpark_all()
    await trio.sleep(3 * RETRY_SECONDS)
    assert results == [b"done"]
    assert script.asked.count("b") == 2  # the first attempt, and the wait


async def test_of_two_simultaneous_grants_only_one_gets_the_request(client, autojump_clock):
    claims = []
    accepted = []

    async def grant_together(claim):
        claims.append(claim)
        if len(claims) == 2:
            accepted.extend(each() for each in reversed(claims))
            return b"done"
        return await hang(claim)

    script = Script(b=[BUSY, grant_together], c=[BUSY, grant_together])
    with trio.move_on_after(60):
        await balancer(client, script).ask_when_free()
    assert accepted == [True, False]


async def test_a_member_that_has_begun_to_fail_during_the_wait_does_not_get_the_call(
    nursery, client, autojump_clock
):
    script = Script(b=[BUSY, after(0.1, b"b")], c=[BUSY, after(0.2, b"c")])
    results = await begin(nursery, balancer(client, script).ask_when_free)
    record_errors(client, "b")
    await trio.sleep(1)
    assert results == [b"c"]


async def test_a_call_takes_no_slot_at_a_member_that_it_avoids(client, autojump_clock):
    record_errors(client, "b")
    script = Script(b=[after(0)], c=[BUSY, after(0.1)])
    await balancer(client, script).ask_when_free()
    assert "b" not in script.asked


async def test_an_error_of_the_call_itself_ends_the_wait_at_all_members(client, autojump_clock):
    script = Script(b=[BUSY, AnswerError("unusable")], c=[BUSY, hang])
    with trio.fail_after(60), pytest.raises(AnswerError):
        await balancer(client, script).ask_when_free()


async def test_an_error_of_the_last_member_as_it_goes_does_not_end_the_wait(
    nursery, client, autojump_clock
):
    async def go(_claim):
        script.names.clear()
        raise AnswerError("unusable")

    script = Script(b=[BUSY, go], c=[after(0)])
    script.names.remove("c")
    results = await begin(nursery, balancer(client, script).ask_when_free)
    script.names.append("c")
    client.changed.unpark_all()
    await wait_all_tasks_blocked()
    assert results == [b"done"]


async def test_a_late_error_elsewhere_does_not_cancel_a_call_that_is_running(
    client, autojump_clock
):
    async def run(claim):
        await trio.sleep(1)
        assert claim()
        await trio.sleep(2)
        return b"done"

    async def fail_late(_claim):
        with trio.CancelScope(shield=True):
            await trio.sleep(2)
        raise AnswerError("unusable")

    script = Script(b=[BUSY, run], c=[BUSY, fail_late])
    assert await balancer(client, script).ask_when_free() == b"done"
