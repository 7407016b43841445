"""``ask_owner`` with ``wait=True``: where a call queues, and what ends its wait."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.rpc.owners import key_of
from tests.runtime.rpc.scripts import Script, after, begin, hang, refused, unreachable
from trio_gossip import (
    CallTimeoutError,
    ClusterStoppedError,
    PeerUnreachableError,
    QuestionRefusedError,
)
from trio_gossip._runtime.rpc.deadlines import Deadline
from trio_gossip._runtime.rpc.owner import CATCH_UP_SECONDS, MOVE_SECONDS
from trio_gossip._runtime.rpc.owner_wait import WaitingOwnerRouter
from trio_gossip._runtime.rpc.server import STARTUP_SECONDS
from trio_gossip._runtime.rpc.waiting import RETRY_SECONDS
from trio_gossip.services._rpc.caller import TooManyCallsError

BUSY = refused("busy")


def router(client, script, deadline=None):
    options = {"handler": "work", "again": False, "deadline": deadline}
    return WaitingOwnerRouter(client, lambda count: script.names[:count], script.ask, **options)


def move_key(client, script, names):
    script.names[:] = names
    client.changed.unpark_all()


async def test_a_call_keeps_its_place_at_a_busy_owner(client, nursery, autojump_clock):
    script = Script(b=[refused("no handler"), hang], c=[BUSY, after(100)], d=[b"d"])
    results = await begin(nursery, router(client, script).ask)
    move_key(client, script, "bc")
    assert [call.name for call in client.open_calls()] == ["work"]
    await trio.sleep(101)
    assert (results, sorted(script.asked), client.open_calls()) == ([b"done"], list("bbcc"), [])


async def test_a_sent_call_stays_although_the_first_owner_adds_the_handler(client, autojump_clock):
    claims = []

    async def hold(claim):
        claims.append(claim)
        await trio.sleep_forever()

    async def grant(claim):
        await trio.sleep(5)
        assert claim()
        assert not claims[0]()
        await trio.sleep(5)
        return b"c"

    script = Script(b=[refused("no handler"), unreachable(), hold, b"b"], c=[BUSY, grant])
    assert await router(client, script).ask() == b"c"


async def test_a_first_attempt_from_a_thread_leads_into_the_queue(client, autojump_clock):
    async def grant(claim):
        assert claim()
        return b"done"

    assert await router(client, Script(b=[grant])).resume_after("b", BUSY) == b"done"


async def test_a_queued_call_follows_its_key_at_once(client, nursery, autojump_clock):
    script = Script(b=[BUSY, hang], c=[b"c"])
    results = await begin(nursery, router(client, script).ask)
    move_key(client, script, "cb")
    await wait_all_tasks_blocked()
    assert results == [b"c"]


async def test_a_slot_of_a_former_owner_is_declined(client, autojump_clock):
    async def grant(claim):
        script.names.reverse()
        assert not claim()
        raise QuestionRefusedError("another member has accepted the call")

    script = Script(b=[BUSY, grant], c=[b"c"])
    start = trio.current_time()
    assert await router(client, script).ask() == b"c"
    assert trio.current_time() == start


async def test_a_call_that_was_sent_stays_where_it_is(client, autojump_clock):
    async def grant(claim):
        await wait_all_tasks_blocked()
        client.changed.unpark_all()
        assert claim()
        move_key(client, script, "dbc")
        await trio.sleep(100)
        return b"c"

    script = Script(b=[refused("not ready")], c=[BUSY, grant], d=[b"d"])
    assert await router(client, script).ask() == b"c"


async def test_an_owner_that_has_caught_up_gets_the_calls_that_queue_at_its_stand_in(
    client, autojump_clock
):
    script = Script(b=[refused("not ready"), b"b"], c=[BUSY, after(100, b"c")])
    assert await router(client, script).ask() == b"b"


async def test_an_owner_that_has_restarted_gets_the_calls_that_queue_at_the_next(
    client, nursery, autojump_clock
):
    script = Script(b=[refused("leaving"), b"b"], c=[BUSY, hang])
    results = await begin(nursery, router(client, script).ask)
    for names in ("c", "bc"):
        move_key(client, script, names)
        await wait_all_tasks_blocked()
    assert results == [b"b"]


async def test_a_draining_owner_passes_its_queue_on(client, autojump_clock):
    assert await router(client, Script(b=[BUSY, refused("leaving")], c=[b"c"])).ask() == b"c"


@pytest.mark.parametrize(
    "errors",
    [[BUSY, BUSY], [TooManyCallsError("full")], [refused("no handler")], [refused("leaving")]],
)
async def test_a_call_that_cannot_queue_tries_again_after_a_pause(client, errors, autojump_clock):
    start = trio.current_time()
    assert await router(client, Script(b=[*errors, after(0)])).ask() == b"done"
    assert trio.current_time() - start == pytest.approx(RETRY_SECONDS)


@pytest.mark.parametrize("reactions", [["too large"], ["unsupported"], ["busy", "too large"]])
async def test_a_call_does_not_wait_in_vain(client, reactions, autojump_clock):
    with pytest.raises(QuestionRefusedError, match=reactions[-1]):
        await router(client, Script(b=[refused(reason) for reason in reactions])).ask()


async def test_a_call_waits_for_a_first_owner(client, nursery, autojump_clock):
    script = Script(b=[b"b"])
    script.names.clear()
    results = await begin(nursery, router(client, script).ask)
    await trio.sleep(2 * CATCH_UP_SECONDS)
    move_key(client, script, "b")
    await wait_all_tasks_blocked()
    assert results == [b"b"]


NO_HANDLER = refused("no handler")


async def test_a_call_sends_no_request_until_an_owner_adds_the_handler(client, autojump_clock):
    script = Script(b=[NO_HANDLER, hang, NO_HANDLER], c=[NO_HANDLER, after(100), b"c"])
    assert await router(client, script).ask() == b"c"
    assert sorted(script.asked) == list("bbbccc")


async def test_calls_without_a_handler_share_one_place_at_an_owner(client, nursery, autojump_clock):
    added = trio.Event()
    queued = []

    async def react(claim):
        if claim is not None:
            queued.append(claim)
            await added.wait()
            assert not claim()
            raise BUSY
        if not added.is_set():
            raise refused("no handler")
        return b"b"

    async def give_up():
        with trio.move_on_after(10):
            await router(client, script).ask()

    script = Script(b=[react])
    await begin(nursery, give_up)
    await trio.sleep(2)
    calls = [await begin(nursery, router(client, script).ask) for _ in range(3)]
    await trio.sleep(2)
    assert len(queued) == 1
    await trio.sleep(10)  # the first has given up, and the next has taken its place
    added.set()
    await wait_all_tasks_blocked()
    assert (calls, len(queued)) == ([[b"b"]] * 3, 2)


async def test_a_call_without_a_handler_tries_a_new_owner(client, nursery, autojump_clock):
    script = Script(b=[NO_HANDLER, hang], c=[b"c"])
    script.names.remove("c")
    results = await begin(nursery, router(client, script).ask)
    await trio.sleep(10)
    move_key(client, script, "cb")
    await wait_all_tasks_blocked()
    assert results == [b"c"]


@pytest.mark.parametrize("error", [refused("too large"), unreachable()])
async def test_a_wait_for_the_handler_hides_no_lasting_error(client, autojump_clock, error):
    with pytest.raises(type(error), match=str(error)), trio.fail_after(10):
        await router(client, Script(b=[NO_HANDLER, error])).ask()


@pytest.mark.parametrize("error", [refused("leaving"), refused("not ready"), TooManyCallsError()])
async def test_an_owner_that_has_no_queue_for_now_gets_no_request(client, autojump_clock, error):
    async def queue(claim):
        assert claim is not None
        raise error

    script = Script(b=[NO_HANDLER, queue, queue, after(0), b"b"])
    assert await router(client, script).ask() == b"b"


@pytest.mark.long
async def test_a_call_that_waits_for_a_handler_does_not_delay_its_members_leave(
    gossip_network, nursery
):
    async with gossip_network.clusters("a", "b") as (a, _):
        await begin(nursery, ask_waiting, a, "key")
        await trio.sleep(STARTUP_SECONDS + 5)
        with trio.fail_after(5):
            await a.leave()


async def test_an_unreachable_owner_gets_its_time_anew_after_it_was_busy(client, autojump_clock):
    async def break_later(_claim):
        await trio.sleep(10)
        raise unreachable()

    script = Script(b=[unreachable(), BUSY, break_later, unreachable()], c=[b"c"])
    start = trio.current_time()
    with pytest.raises(PeerUnreachableError):
        await router(client, script).ask()
    assert 10 + MOVE_SECONDS <= trio.current_time() - start < 11 + MOVE_SECONDS


@pytest.mark.parametrize(
    ("reactions", "cause"),
    [
        ({"b": [BUSY, hang]}, "owner, b, is busy"),
        ({"b": [NO_HANDLER, hang]}, "no handler"),
        ({}, "has no owner"),
    ],
)
async def test_a_timeout_says_what_the_call_waited_for(client, reactions, cause, autojump_clock):
    deadline = Deadline("work", 2.5, lambda: "")
    with pytest.raises(CallTimeoutError, match=cause):
        await deadline.limit(router(client, Script(**reactions), deadline).ask())
    assert not client.open_calls()


def serve(members, seconds):
    """Give each member a handler with one slot. Return the list of the requests that it gets."""
    served = []
    for member in members:

        @member.answers("work", limit=1)
        async def work(question, name=member.local.name):
            served.append(question.payload)
            await trio.sleep(seconds)
            return name.encode()

    return served


@pytest.mark.long
async def test_a_busy_owner_serves_each_waiting_call_once_and_in_order(gossip_network, nursery):
    async with gossip_network.clusters("a", "b", "c") as members:
        served = serve(members, 1)
        a = members[0]
        key = key_of(a, "b")
        requests = [b"%d" % number for number in range(10)]
        results = []
        for request in requests:
            results.append(await begin(nursery, ask_waiting, a, key, request))
            await trio.sleep(0.05)
        with pytest.raises(QuestionRefusedError, match="busy"):
            await a.ask_owner(key, "work")
        await trio.sleep(12)
        assert (served, results) == (requests, [[b"b"]] * 10)


async def ask_waiting(member, key, request=b"", **options):
    return await member.ask_owner(key, "work", request, wait=True, **options)


@pytest.mark.long
@pytest.mark.parametrize("is_queued", [False, True])
async def test_a_cut_link_ends_a_waiting_call_in_the_documented_time(
    gossip_network, nursery, is_queued
):
    async with gossip_network.clusters("a", "b", "c") as members:
        served = serve(members, 100)
        a, _, c = members
        key = key_of(a, "b")
        await begin(nursery, ask_waiting, c, key)
        await trio.sleep(1)
        if is_queued:
            results = await begin(nursery, ask_waiting, a, key)
            await trio.sleep(1)
        with gossip_network.cut("a", "b"), gossip_network.cut("b", "a"):
            if not is_queued:
                results = await begin(nursery, ask_waiting, a, key)
            await trio.sleep(23)
            assert [type(result) for result in results] == [PeerUnreachableError]
        assert len(served) == 1


@pytest.mark.long
async def test_a_wait_for_an_owner_ends_when_the_member_stops(gossip_network, nursery):
    async with gossip_network.clusters("a") as (a,):
        results = await begin(nursery, lambda: ask_waiting(a, "key", tag="role=nobody"))
        assert not results
    await wait_all_tasks_blocked()
    assert [type(result) for result in results] == [ClusterStoppedError]


@pytest.mark.long
async def test_queued_calls_go_to_the_next_owner_after_a_crash(gossip_network, nursery):
    async with gossip_network.clusters("a", "b", "c") as members:
        served = serve(members, 5)
        a = members[0]
        key = key_of(a, "b", "c")
        results = []
        for request in (b"begun", b"1", b"2"):
            results += [await begin(nursery, ask_waiting, a, key, request)]
            await trio.sleep(0.5)
        await gossip_network.crash("b")
        await trio.sleep(30)
        assert isinstance(results[0][0], PeerUnreachableError)
        assert results[1:] == [[b"c"], [b"c"]]
        assert sorted(served) == [b"1", b"2", b"begun"]


@pytest.mark.long
@pytest.mark.parametrize("adds_handler", [False, True])
async def test_calls_queue_in_order_at_a_stand_in_until_the_owner_adds_the_handler(
    gossip_network, nursery, adds_handler
):
    async with gossip_network.clusters("a", "b", "c") as (a, b, c):
        await trio.sleep(STARTUP_SECONDS)
        served = serve([c], 5)
        key = key_of(a, "b", "c")
        requests = [b"%d" % number for number in range(5)]
        results = []
        for request in requests:
            results.append(await begin(nursery, ask_waiting, a, key, request))
            await trio.sleep(0.3)
        served_by_owner = serve([b], 5) if adds_handler else []
        await trio.sleep(30)
        assert results == [[b"c"]] + [[b"b" if adds_handler else b"c"]] * 4
        assert served + sorted(served_by_owner) == requests
