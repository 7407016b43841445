"""The connections of the RPC client, while their members are silent, leave, fail or restart."""

from functools import partial

import attrs
import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.rpc.connections import accept, connections_to
from tests.runtime.rpc.scripts import begin
from trio_gossip import Config, MemberFailed
from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import Outcome, RefusalReason
from trio_gossip._runtime.rpc.client import IDLE_SECONDS
from trio_gossip._runtime.rpc.connection import PINGS_MAX
from trio_gossip._runtime.rpc.deadlines import Deadline
from trio_gossip.codec.messages import Answer, Ask, Dead, Refusal
from trio_gossip.engine.membership._records import claim_of
from trio_gossip.services._rpc.channel import CONTROL

PING_SECONDS = Config(name="a").floor_stalled / PINGS_MAX


async def call(me, member):
    """Begin a call, and return the list for its result."""
    return await begin(me.nursery, me.features.rpc_client.ask, member, "work", b"")


async def answer(peer):
    numbers = [frame.number for frame in peer.frames if isinstance(frame, Ask)]
    await peer.send(Answer(max(numbers), Outcome.ANSWERED, b"done"))


async def replace(peer, **changes):
    """Report the failure of a peer's process and announce the next one, in a single turn."""
    old = peer.member
    peer.member = attrs.evolve(old, life=old.life + 1, incarnation=old.incarnation + 1, **changes)
    peer.send(Dead(old.incarnation, old.name, "accuser"), claim_of(peer.member))
    await wait_all_tasks_blocked()


# -- timeouts ---------------------------------------------------------------------------


@pytest.mark.parametrize(("seconds", "timeouts"), [(None, 0), (2, 0), (1, 1)])
async def test_a_call_that_is_open_at_two_members_times_out_once_and_not_early(
    me, b, c, client, autojump_clock, seconds, timeouts
):
    deadline = seconds and Deadline("work", seconds)
    cancels = [client.start_call(to.member, "work", b"", print, deadline=deadline) for to in (b, c)]
    await trio.sleep(1.5)
    for cancel in cancels:
        cancel()
    assert me.counters["ask_timed_out"] == timeouts
    assert me.counters["ask_withdrawn"] == 2 - timeouts


async def test_one_task_serves_all_deadlines_in_their_order(me, client, autojump_clock):
    other_tasks = me.driver.nursery.child_tasks
    fired = []
    for seconds in (3, 1, 2):
        client.timer.add(Deadline("work", seconds), partial(fired.append, seconds))
    assert len(me.driver.nursery.child_tasks - other_tasks) == 1
    await trio.sleep(4)
    assert fired == [1, 2, 3]


# -- idle and silent connections --------------------------------------------------------


async def test_short_calls_keep_their_connection_open(me, b, autojump_clock):
    await call(me, b.member)
    peer = await accept(b)
    await answer(peer)
    await trio.sleep(IDLE_SECONDS - 1.5 * PING_SECONDS)
    await call(me, b.member)
    await answer(peer)
    await trio.sleep(IDLE_SECONDS / 2)
    assert not peer.is_closed
    await trio.sleep(IDLE_SECONDS)
    assert peer.is_closed


async def test_a_long_call_to_a_live_member_is_neither_silence_nor_idleness(me, b, autojump_clock):
    results = await call(me, b.member)
    peer = await accept(b)
    await trio.sleep(2 * IDLE_SECONDS)
    await answer(peer)
    assert results == [b"done"]
    await trio.sleep(IDLE_SECONDS / 2)
    assert not peer.is_closed


async def test_a_member_that_has_left_keeps_its_call_only_while_it_answers_pings(
    me, b, autojump_clock
):
    results = await call(me, b.member)
    peer = await accept(b)
    b.leave()
    for _ in range(2 * PINGS_MAX):
        await trio.sleep(PING_SECONDS)
        await peer.send(Answer(CONTROL, Outcome.FREE, b""))
    assert not results
    await trio.sleep(2 * me.config.floor_stalled)
    assert "does not respond" in str(results[0])


# -- members that leave -----------------------------------------------------------------


async def test_a_call_ends_unstarted_if_its_member_leaves_before_accepting_the_connection(
    me, b, autojump_clock
):
    results = await call(me, b.member)
    b.leave()
    await wait_all_tasks_blocked()
    assert "has left" in str(results[0])
    assert not results[0].may_have_begun


@pytest.mark.parametrize("reason", [RefusalReason.LEAVING, RefusalReason.BUSY])
async def test_only_a_drain_is_remembered_after_the_end_of_a_connection(
    me, b, client, autojump_clock, reason
):
    await call(me, b.member)
    [peer] = connections_to(b)
    await peer.send(Refusal(reason, "go"))
    assert peer.is_closed
    assert client.is_unready("b") == (reason == RefusalReason.LEAVING)


async def test_a_draining_member_passes_itself_over(me, b, client, autojump_clock):
    await me.features.draining.drain()
    assert [name for name in "ab" if client.is_unready(name)] == ["a"]


# -- members that fail ------------------------------------------------------------------


@pytest.mark.parametrize("fate", ["forgotten", "failed", "moved"])
async def test_a_dial_to_a_failed_member_is_given_up(me, b, client, autojump_clock, fate):
    member = attrs.evolve(b.member, name="unknown") if fate == "forgotten" else b.member
    results = await call(me, member)
    if fate == "forgotten":
        client.member_changed(MemberFailed(member))
    elif fate == "failed":
        b.fail()
    else:
        await replace(b, address=Address("10.0.9.8", 7946))
    await wait_all_tasks_blocked()
    assert not results[0].may_have_begun


async def test_a_dial_goes_on_if_a_new_process_has_the_same_address(me, b, autojump_clock):
    results = await call(me, b.member)
    await replace(b)
    await answer(await accept(b))
    assert results == [b"done"]


@pytest.mark.parametrize("life", [1, 0], ids=["known life", "unknown life"])
async def test_a_call_to_a_failed_process_ends_although_it_has_a_successor(
    me, autojump_clock, life
):
    b = await me.meet("b", life=life)
    results = await call(me, b.member)
    await accept(b)
    await replace(b)
    assert "has failed" in str(results[0])


# -- the drain --------------------------------------------------------------------------


async def test_open_calls_are_awaited_only_during_a_drain(me, b, autojump_clock):
    await call(me, b.member)
    await begin(me.nursery, me.features.draining.drain)
    assert me.features.draining.is_working
    me.features.draining.resume()
    assert not me.features.draining.is_working


async def test_a_late_call_of_a_member_to_itself_does_not_delay_its_drain(
    me, client, autojump_clock
):
    await me.features.draining.finish_work()
    with client.retrying(client.next_serial(), "a"):
        await me.features.draining.drain()
    assert not me.counters["drain_cut"]
