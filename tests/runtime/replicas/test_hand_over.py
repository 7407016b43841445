"""A replica's part in a drain, against peers that the test plays."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.clocks import START
from tests.runtime.replicas.scripted import FAILURE, snapshot_of
from tests.runtime.scripted_calls import LOST
from trio_gossip import Config
from trio_gossip._runtime.replicas.hand_over import _HALFWAY_SECONDS
from trio_gossip._runtime.replicas.peers import STEP_SECONDS
from trio_gossip.services._replicas.wire import Status, Verb

UNTAKEN = "replica 'sets' stops, and no other member has taken its state"
HALF = Config.lan(name="me").drain_timeout / 2


async def flush_halfway(me):
    await me.begin_drain()
    await trio.sleep(HALF)
    await wait_all_tasks_blocked()


def owed(me):
    """Return how much of the replica a drain has to flush."""
    return me.features.draining._count_pending().get("replica 'sets'", 0)


async def cut_drain(me):
    """End a drain now, and return the warnings of what the replica may lose by that."""
    me.features.draining.cut_short(outputs=True)
    await me.drain()
    return [text for text in me.warnings if "may lose" in text]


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
    heir = me.add_peer("a", status=Status.LOADING)
    await wait_all_tasks_blocked()
    me.calls.clear()  # of the greeting
    me.process.words = set(words)
    assert owed(me) == 1
    await me.drain()
    assert me.sent() == [("a", verb) for verb in verbs]
    assert (heir.words, owed(me), me.warnings) == (set(words), 0, [])


async def test_a_peer_that_rejects_the_state_is_not_asked_again(me, autojump_clock):
    first, _ = await me.hold("a", "b")
    first.responses[Verb.OFFER] = FAILURE
    await me.drain()
    assert me.sent() == [("a", Verb.OFFER), ("b", Verb.OFFER)]
    assert me.failures == {"replica_exchange_failed": 1}


@pytest.mark.parametrize("verb", [Verb.STATUS, Verb.OFFER])
async def test_the_last_flush_waits_for_a_peer_that_is_out_of_reach(me, autojump_clock, verb):
    (peer,) = await me.hold("a")
    peer.responses[verb] = LOST
    async with trio.open_nursery() as nursery:
        nursery.start_soon(me.drain)
        await trio.sleep(1.5 * STEP_SECONDS)
        peer.responses.clear()
    assert (len(me.times_of(verb)), me.warnings) == (3, [])


async def test_a_flush_halfway_looks_for_an_heir_only_while_work_is_left(me, autojump_clock):
    (peer,) = await me.hold("a")
    peer.responses[Verb.STATUS] = LOST
    await flush_halfway(me)
    await trio.sleep(1.5 * STEP_SECONDS)
    assert (len(me.calls), owed(me)) == (2, 1)
    peer.responses.clear()
    await me.drain()
    assert (me.sent(), owed(me)) == ([("a", Verb.OFFER)], 0)  # only in the last flush
    assert UNTAKEN not in me.warnings


async def test_a_flush_before_the_last_stage_of_the_drain_is_not_the_last(me, autojump_clock):
    await me.hold()
    await me.features.draining._flush()  # as after SIGTERM, if the work ends just halfway
    assert (owed(me), me.warnings) == (1, [])


async def test_each_drain_without_an_heir_has_a_warning_of_its_own(me, autojump_clock):
    await me.hold()
    me.add_peer("a", status=Status.ABSENT)
    for _ in range(2):
        assert owed(me) == 1
        await me.drain()
        me.features.draining.resume()
    assert me.warnings == [UNTAKEN, UNTAKEN]


async def test_a_snapshot_that_fails_ends_the_hand_over(me, autojump_clock):
    await me.hold("a")
    me.process.failing = {"snapshot"}
    await me.drain()
    failure = "replica 'sets' could not hand its state over: me has no snapshot"
    assert me.warnings == [failure, UNTAKEN]


async def test_an_abandoned_replica_owes_nothing(me, autojump_clock):
    await me.hold("a")
    me.replicator.abandon()
    assert owed(me) == 0
    await flush_halfway(me)
    assert (await cut_drain(me), me.calls) == ([], [])
    assert UNTAKEN not in me.warnings


@pytest.mark.parametrize("loss", [None, "suspicion", "rejoin", "no confirmation"])
async def test_a_cut_drain_risks_nothing_while_its_heir_is_certain(me, autojump_clock, loss):
    (heir,) = await me.hold("a")
    await flush_halfway(me)
    if loss == "suspicion":
        heir.node.suspect()
    elif loss == "rejoin":
        me.features.draining.resume()
        await me.begin_drain()
    elif loss == "no confirmation":
        heir.responses[Verb.STATUS] = LOST
        me.end_work()
        await wait_all_tasks_blocked()
    risks = await cut_drain(me)
    assert len(risks) == (0 if loss is None else 1)
    assert all("may lose the changes that only this member has" in risk for risk in risks)


async def test_a_save_halfway_does_not_take_the_place_of_an_heir(me, autojump_clock, store):
    await me.hold()
    await me.begin_drain()
    await trio.sleep(HALF - 0.01)  # after the last periodic save
    me.process.words = {b"early"}
    await trio.sleep(0.02)
    assert await store.saved() == {snapshot_of(), snapshot_of(b"early")}
    (risk,) = await cut_drain(me)
    assert "may lose the changes since its last save" in risk


async def test_the_last_save_takes_the_place_of_an_heir(me, autojump_clock, store):
    await me.hold()
    me.process.words = {b"late"}
    await me.drain()
    assert snapshot_of(b"late") in await store.saved()
    assert not me.warnings


@pytest.mark.parametrize("rejoins", [False, True])
async def test_a_saved_state_is_not_at_risk_while_a_peer_is_awaited(
    me, autojump_clock, store, rejoins
):
    (peer,) = await me.hold("a")
    peer.responses[Verb.STATUS] = LOST
    me.nursery.start_soon(me.drain)
    await trio.sleep(1)
    assert owed(me) == 1
    if rejoins:
        me.features.draining.resume()
        await me.begin_drain()
    assert len(await cut_drain(me)) == (1 if rejoins else 0)


async def test_a_locked_file_delays_a_drain_halfway_but_is_awaited_at_its_end(
    me, autojump_clock, store
):
    await me.hold("a")
    await me.begin_drain()
    await trio.sleep(HALF - 0.01)
    store.is_locked = True
    await trio.sleep(0.02)
    await me.drain()
    first, last = me.times_of(Verb.OFFER)
    assert last - first == _HALFWAY_SECONDS
    assert trio.current_time() - START == first + HALF
    (failure,) = [text for text in me.warnings if "could not be saved" in text]
    assert "could not be saved at the stop: the drain ended first" in failure


async def test_a_last_save_that_fails_is_reported_with_its_cause(me, autojump_clock, store):
    await me.hold("a")
    store.error = OSError("no space")
    await me.drain()
    assert "could not be saved at the stop" in me.warnings[-1]
    assert me.warnings[-1].endswith("no space")
