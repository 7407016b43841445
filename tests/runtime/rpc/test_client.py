"""The connections of the RPC client, while their members are silent, leave, fail or restart."""

from functools import partial

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.rpc.hosts import CONFIG, LoneHost, begin, client_of, member
from trio_gossip import MemberFailed, MemberLeft, MemberState
from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import Outcome, RefusalReason
from trio_gossip._runtime.rpc.client import IDLE_SECONDS, PINGS_MAX
from trio_gossip._runtime.rpc.deadlines import Deadline
from trio_gossip.codec.messages import Answer, Ask, Refusal, ServiceAnswer
from trio_gossip.services._rpc.channel import CONTROL, encode_life
from trio_gossip.services._rpc.slots import Slots

PING_SECONDS = CONFIG.floor_stalled / PINGS_MAX


@pytest.fixture
async def host(nursery):
    return LoneHost(nursery)


@pytest.fixture
async def client(host):
    return client_of(host)


async def dial(host, client, *, life=1):
    """Begin a call to "b". Return the list for its result, and the far end of its connection."""
    results = await begin(host.nursery, client.ask, member("b", life=life), "work", b"")
    return results, host.dialled[-1]


async def accept(peer, *, life=1):
    await peer.send(ServiceAnswer(encode_life(life)))


async def answer(peer):
    numbers = [frame.number for frame in peer.frames if isinstance(frame, Ask)]
    await peer.send(Answer(max(numbers), Outcome.ANSWERED, b"done"))


async def tell_left(host, client):
    host.table["b"] = member("b", MemberState.LEFT)
    client.member_changed(MemberLeft(host.table["b"]))
    await wait_all_tasks_blocked()


async def tell_failed(client):
    failed = member("b", MemberState.FAILED)
    client.member_changed(MemberFailed(failed))
    await wait_all_tasks_blocked()


# -- timeouts ---------------------------------------------------------------------------


@pytest.mark.parametrize(("seconds", "timeouts"), [(None, 0), (2, 0), (1, 1)])
async def test_a_call_that_is_open_at_two_members_times_out_once_and_not_early(
    host, client, autojump_clock, seconds, timeouts
):
    deadline = seconds and Deadline("work", seconds)
    cancels = [client.start_call(member(to), "work", b"", print, deadline=deadline) for to in "bc"]
    await trio.sleep(1.5)
    for cancel in cancels:
        cancel()
    assert host.counters["ask_timed_out"] == timeouts
    assert host.counters["ask_withdrawn"] == 2 - timeouts


async def test_one_task_serves_all_deadlines_in_their_order(host, client, autojump_clock):
    fired = []
    for seconds in (3, 1, 2):
        client.timer.add(Deadline("work", seconds), partial(fired.append, seconds))
    assert len(host.nursery.child_tasks) == 1
    await trio.sleep(4)
    assert fired == [1, 2, 3]


# -- idle and silent connections --------------------------------------------------------


async def test_short_calls_keep_their_connection_open(host, client, autojump_clock):
    _, peer = await dial(host, client)
    await accept(peer)
    await answer(peer)
    await trio.sleep(IDLE_SECONDS - 1.5 * PING_SECONDS)
    await dial(host, client)
    await answer(peer)
    await trio.sleep(IDLE_SECONDS / 2)
    assert not peer.is_closed
    await trio.sleep(IDLE_SECONDS)
    assert peer.is_closed


async def test_a_long_call_to_a_live_member_is_neither_silence_nor_idleness(
    host, client, autojump_clock
):
    results, peer = await dial(host, client)
    await accept(peer)
    await trio.sleep(2 * IDLE_SECONDS)
    await answer(peer)
    assert results == [b"done"]
    await trio.sleep(IDLE_SECONDS / 2)
    assert not peer.is_closed


async def test_a_member_that_has_left_keeps_its_call_only_while_it_answers_pings(
    host, client, autojump_clock
):
    results, peer = await dial(host, client)
    await accept(peer)
    await tell_left(host, client)
    for _ in range(2 * PINGS_MAX):
        await trio.sleep(PING_SECONDS)
        await peer.send(Answer(CONTROL, Outcome.FREE, b""))
    assert not results
    await trio.sleep(2 * CONFIG.floor_stalled)
    assert "does not respond" in str(results[0])


# -- members that leave -----------------------------------------------------------------


async def test_a_call_ends_unstarted_if_its_member_leaves_before_accepting_the_connection(
    host, client, autojump_clock
):
    results, _ = await dial(host, client)
    await tell_left(host, client)
    assert "has left" in str(results[0])
    assert not results[0].may_have_begun


@pytest.mark.parametrize("reason", [RefusalReason.LEAVING, RefusalReason.BUSY])
async def test_only_a_drain_is_remembered_after_the_end_of_a_connection(
    host, client, autojump_clock, reason
):
    _, peer = await dial(host, client)
    await peer.send(Refusal(reason, "go"))
    assert peer.is_closed
    assert client.is_unready("b") == (reason == RefusalReason.LEAVING)


async def test_a_draining_member_passes_itself_over(host, autojump_clock):
    slots = Slots(1, host.bump)
    client = client_of(host, slots)
    slots.set_closed(True)
    assert [name for name in "ab" if client.is_unready(name)] == ["a"]


# -- members that fail ------------------------------------------------------------------


@pytest.mark.parametrize(
    "successor",
    [
        pytest.param(None, id="forgotten"),
        pytest.param(member("b", MemberState.FAILED), id="failed"),
        pytest.param(member("b", life=2, address=Address("10.0.9.8", 7946)), id="moved"),
    ],
)
async def test_a_dial_to_a_failed_member_is_given_up(host, client, autojump_clock, successor):
    results, _ = await dial(host, client)
    host.table["b"] = successor
    await tell_failed(client)
    assert not results[0].may_have_begun


async def test_a_dial_goes_on_if_a_new_process_has_the_same_address(host, client, autojump_clock):
    results, peer = await dial(host, client)
    host.table["b"] = member("b", life=2)
    await tell_failed(client)
    await accept(peer, life=2)
    await answer(peer)
    assert results == [b"done"]


@pytest.mark.parametrize("life", [1, 0], ids=["known life", "unknown life"])
async def test_a_call_to_a_failed_process_ends_although_it_has_a_successor(
    host, client, autojump_clock, life
):
    results, peer = await dial(host, client, life=life)
    await accept(peer, life=life)
    host.table["b"] = member("b", life=2)
    await tell_failed(client)
    assert "has failed" in str(results[0])


# -- the drain --------------------------------------------------------------------------


async def test_open_calls_are_awaited_only_during_a_drain(host, client, autojump_clock):
    await dial(host, client)
    await begin(host.nursery, host.draining.drain)
    assert host.draining.is_working
    host.draining.resume()
    assert not host.draining.is_working


async def test_a_late_call_of_a_member_to_itself_does_not_delay_its_drain(
    host, client, autojump_clock
):
    await host.draining.finish_work()
    with client.retrying(client.next_serial(), "a"):
        await host.draining.drain()
    assert not host.counters["drain_cut"]
