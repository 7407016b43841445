"""A replica's part in a drain, against peers that the test plays."""

import pytest
import trio

from tests.runtime.replicas.scripted import FAILURE, snapshot_of
from trio_gossip import CallTimeoutError, MemberState
from trio_gossip._runtime.replicas.hand_over import _HALFWAY_SECONDS
from trio_gossip._runtime.replicas.peers import STEP_SECONDS
from trio_gossip.services._replicas.wire import Status, Verb

UNTAKEN = "replica 'words' stops, and no other member has taken its state"


async def flush_halfway(me):
    me.drain.set_closed(True)
    me.drain.is_working = True
    with trio.fail_after(60):
        await me.drain.flush()


@pytest.mark.parametrize(
    ("is_loaded", "words", "verbs"),
    [
        (True, [], [Verb.OFFER]),
        (True, [b"new"], [Verb.OFFER, Verb.HAND_OVER]),
        (False, [b"new"], [Verb.COMPARE, Verb.REPAIR]),
    ],
)
async def test_an_heir_gets_a_snapshot_if_it_differs_and_loads_only_from_a_holder(
    me, autojump_clock, is_loaded, words, verbs
):
    await (me.hold() if is_loaded else me.keep_loading())
    heir = me.add("a", status=Status.LOADING)
    me.process.words = set(words)
    assert me.drain.count() == 1
    await me.drain.finish()
    assert me.sent() == [("a", verb) for verb in verbs]
    assert (heir.words, me.drain.count(), me.remarks) == (set(words), 0, [])


async def test_a_peer_that_rejects_the_state_is_not_asked_again(me, autojump_clock):
    first, _ = await me.hold("a", "b")
    first.responses[Verb.OFFER] = FAILURE
    await me.drain.finish()
    assert me.sent() == [("a", Verb.OFFER), ("b", Verb.OFFER)]
    assert me.counters == {"replica_exchange_failed": 1}


@pytest.mark.parametrize("verb", [Verb.STATUS, Verb.OFFER])
async def test_the_last_flush_waits_for_a_peer_that_is_out_of_reach(me, autojump_clock, verb):
    (peer,) = await me.hold("a")
    peer.responses[verb] = CallTimeoutError("late")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(me.drain.finish)
        await trio.sleep(1.5 * STEP_SECONDS)
        peer.responses.clear()
    assert (len(me.times_of(verb)), me.remarks) == (3, [])


async def test_a_flush_halfway_looks_for_an_heir_only_while_work_is_left(me, autojump_clock):
    (peer,) = await me.hold("a")
    peer.responses[Verb.STATUS] = CallTimeoutError("late")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(flush_halfway, me)
        await trio.sleep(1.5 * STEP_SECONDS)
        me.drain.is_working = False
    assert (len(me.client.calls), me.drain.count(), me.remarks) == (2, 1, [])


async def test_a_flush_before_the_last_stage_of_the_drain_is_not_the_last(me, autojump_clock):
    await me.hold()
    await me.drain.flush()
    assert (me.drain.count(), me.remarks) == (1, [])


async def test_each_drain_without_an_heir_has_a_warning_of_its_own(me, autojump_clock):
    await me.hold()
    me.add("a", status=Status.ABSENT)
    for _ in range(2):
        assert me.drain.count() == 1
        await me.drain.finish()
        assert me.drain.risk() is None
        me.drain.set_closed(False)
    assert me.remarks == [UNTAKEN, UNTAKEN]
    assert me.topics == [f"{UNTAKEN} in drain 1", f"{UNTAKEN} in drain 2"]


async def test_a_snapshot_that_fails_ends_the_hand_over(me, autojump_clock):
    await me.hold("a")
    me.process.failing = {"snapshot"}
    await me.drain.finish()
    failure = "replica 'words' could not hand its state over: me has no snapshot"
    assert me.remarks == [failure, UNTAKEN]


async def test_an_abandoned_replica_owes_nothing(me, autojump_clock):
    await me.hold("a")
    me.replicator.abandon()
    assert (me.drain.count(), me.drain.risk()) == (0, None)
    await me.drain.finish()
    assert (me.client.calls, me.remarks) == ([], [])


@pytest.mark.parametrize("loss", ["suspicion", "rejoin", "no confirmation"])
async def test_a_cut_drain_risks_nothing_while_its_heir_is_certain(me, autojump_clock, loss):
    (heir,) = await me.hold("a")
    await flush_halfway(me)
    assert me.drain.risk() is None
    if loss == "suspicion":
        me.change("a", state=MemberState.SUSPECT)
    elif loss == "rejoin":
        me.drain.set_closed(False)
    else:
        heir.status = Status.ABSENT
        await me.drain.flush()
    assert "may lose the changes that only this member has" in me.drain.risk()


async def test_only_the_last_save_takes_the_place_of_an_heir(me, autojump_clock, store):
    await me.hold(store=store)
    me.process.words = {b"early"}
    await flush_halfway(me)
    assert await store.saved() == {snapshot_of(), snapshot_of(b"early")}
    assert "may lose the changes since its last save" in me.drain.risk()
    me.process.words.add(b"late")
    await me.drain.finish()
    assert snapshot_of(b"early", b"late") in await store.saved()
    assert not me.remarks


async def test_a_saved_state_is_not_at_risk_while_a_peer_is_awaited(me, autojump_clock, store):
    (peer,) = await me.hold("a", store=store)
    peer.responses[Verb.STATUS] = CallTimeoutError("late")
    with trio.move_on_after(1):
        await me.drain.finish()
    assert (me.drain.count(), me.drain.risk()) == (1, None)
    me.drain.set_closed(False)
    assert me.drain.risk() is not None


async def test_a_locked_file_delays_a_drain_halfway_but_is_awaited_at_its_end(
    me, autojump_clock, store
):
    await me.hold(store=store)
    store.is_locked = True
    began = trio.current_time()
    await flush_halfway(me)
    assert (trio.current_time() - began, me.remarks) == (_HALFWAY_SECONDS, [])
    with trio.move_on_after(2 * _HALFWAY_SECONDS):
        await me.drain.finish()
    assert "could not be saved at the stop: the drain ended first" in me.remarks[0]


async def test_a_last_save_that_fails_is_reported_with_its_cause(me, autojump_clock, store):
    await me.hold("a", store=store)
    store.error = OSError("no space")
    await me.drain.finish()
    assert "could not be saved at the stop" in me.remarks[-1]
    assert me.remarks[-1].endswith("no space")
