"""How a replica starts, against peers that the test plays."""

import math
from unittest.mock import AsyncMock

import pytest
import trio

from tests.clocks import START
from tests.runtime.replicas.scripted import FAILURE, snapshot_of
from trio_gossip import AnswerError, CallTimeoutError, LocalProtocolError
from trio_gossip._runtime.replicas.loader import _EAGER_SECONDS, STALL_SECONDS
from trio_gossip._runtime.replicas.peers import STEP_SECONDS
from trio_gossip.services._replicas.wire import Status, Verb, digest_of


@pytest.mark.parametrize(
    ("ours", "theirs", "pushed"),
    [([], [], []), ([], [b"old"], []), ([b"own"], [b"old"], [snapshot_of(b"own")])],
)
async def test_a_newcomer_pushes_its_earlier_state_only_if_that_adds_to_the_holders(
    me, autojump_clock, ours, theirs, pushed
):
    me.process.words = set(ours)
    holder = me.add("a", *theirs)
    await me.start()
    await trio.sleep(1.5)
    assert me.replicator.loaded_from == "a"
    assert me.process.words == holder.words == {*ours, *theirs}
    assert [call.body for call in me.client.calls if call.verb is Verb.REPAIR] == pushed
    assert (me.times_of(Verb.PULL), me.remarks) == ([0, 1], [])


@pytest.mark.parametrize(("response", "failures"), [(FAILURE, 1), (CallTimeoutError("late"), 0)])
async def test_a_first_push_is_reported_only_if_it_is_rejected(
    me, autojump_clock, response, failures
):
    me.process.words = {b"own"}
    me.add("a").responses[Verb.REPAIR] = response
    await me.start()
    await trio.sleep(0.5)
    assert me.counters["replica_exchange_failed"] == failures


async def test_a_member_that_cannot_load_searches_eagerly_at_first(me, autojump_clock):
    me.add("a", status=Status.LOADING)
    await me.keep_loading()
    await trio.sleep(_EAGER_SECONDS + 2)
    times = me.times_of(Verb.STATUS)
    assert times[:2] == [0, STEP_SECONDS]
    assert [at - _EAGER_SECONDS for at in times[-4:]] == [-STEP_SECONDS, 0, 1, 2]


async def test_a_stalled_pull_is_given_up_only_for_another_holder(me, autojump_clock):
    me.add("a", b"old").delays[Verb.PULL] = math.inf
    await me.start(STALL_SECONDS + 1, is_required=False)
    assert me.remarks[0].endswith("goes on loading: the snapshot of a has not arrived")
    me.add("b", b"old")
    me.client.reads += 1
    await trio.sleep(2 * STALL_SECONDS - 0.5)
    assert me.times_of(Verb.PULL) == [0, 3 * STALL_SECONDS]
    assert me.replicator.loaded_from == "b"


async def test_a_start_without_a_timeout_waits_for_a_slow_holder(me, autojump_clock):
    me.add("a", b"old").delays[Verb.PULL] = 100
    await me.start(None)
    assert (me.process.words, trio.current_time() - START) == ({b"old"}, 100)


async def test_a_required_replica_that_does_not_load_frees_its_name(me, autojump_clock):
    me.add("a", status=Status.LOADING)
    me.readiness.cause = "joining"
    with pytest.raises(CallTimeoutError, match=r"did not load within 0\.5 s: joining"):
        await me.start(0.5)
    me.client.calls.clear()
    await trio.sleep(1)
    me.drain.set_closed(False)
    await trio.sleep(1)
    assert (me.client.calls, me.remarks, me.hub.is_closed) == ([], [], True)
    assert await me.serve(Verb.PUSH, snapshot_of(b"word")) == (Status.ABSENT, b"")
    assert me.process.words == set()

    me.readiness.cause = None
    await me.start()
    with pytest.raises(LocalProtocolError, match="already has a replica 'words'"):
        await me.start()


async def test_a_holders_failure_is_raised_by_the_start(me, autojump_clock):
    me.add("a").responses[Verb.PULL] = FAILURE
    with pytest.raises(AnswerError, match="oops"):
        await me.start()


async def test_a_failure_after_the_start_has_returned_is_reported_and_retried(me, autojump_clock):
    await me.keep_loading()
    me.add("a", b"old")
    me.process.failing = {"merge"}
    await trio.sleep(1)
    assert me.remarks == ["replica 'words' could not load: me cannot merge"]
    me.process.failing = set()
    await trio.sleep(2)
    assert me.process.words == {b"old"}


@pytest.mark.parametrize(
    ("verb", "is_loaded"),
    [(Verb.OFFER, True), (Verb.HAND_OVER, True), (Verb.COMPARE, False), (Verb.REPAIR, False)],
)
async def test_only_the_state_of_a_holder_that_stops_ends_the_loading(
    me, autojump_clock, verb, is_loaded
):
    await me.keep_loading()
    assert await me.serve(Verb.PULL) == (Status.LOADING, b"")
    is_digest = verb in (Verb.OFFER, Verb.COMPARE)
    status, _ = await me.serve(verb, digest_of(snapshot_of()) if is_digest else snapshot_of(b"new"))
    assert status is (Status.HOLDING if is_loaded else Status.LOADING)
    assert me.replicator.loaded_from == ("a" if is_loaded else None)
    assert me.hub.published == []


@pytest.mark.parametrize(
    ("is_loaded", "verb", "is_heir"),
    [(False, Verb.REPAIR, True), (True, Verb.HAND_OVER, True), (True, Verb.REPAIR, False)],
)
async def test_an_heir_that_is_abandoned_warns_of_the_leavers_writes(
    me, autojump_clock, is_loaded, verb, is_heir
):
    await (me.hold() if is_loaded else me.keep_loading())
    await me.serve(verb, snapshot_of(b"new"))
    assert me.replicator.loaded_from is None
    me.replicator.abandon()
    warning = "replica 'words' did not start, so the writes of a may be lost"
    assert me.remarks == ([warning] if is_heir else [])


async def test_the_first_member_learns_at_once_that_its_snapshot_fails(me, autojump_clock):
    me.process.failing = {"snapshot"}
    with pytest.raises(ZeroDivisionError):
        await me.start()
    assert trio.current_time() == START


async def test_a_holder_that_is_lost_in_a_pull_does_not_prove_the_state_empty(me, autojump_clock):
    me.add("a", b"old").responses[Verb.PULL] = CallTimeoutError("late")
    with pytest.raises(CallTimeoutError, match=r"did not load within .* s: late"):
        await me.start(1.5 * STEP_SECONDS)


async def test_a_hand_over_ends_a_pull_that_hangs(me, autojump_clock):
    me.add("a", b"old").delays[Verb.PULL] = math.inf
    await me.keep_loading()
    await me.serve(Verb.HAND_OVER, snapshot_of(b"old"))
    await trio.sleep(1.5)
    assert len(me.times_of(Verb.PULL)) == 2, "the first repair must follow"


async def test_a_start_ends_with_the_error_of_a_member_that_stops(me, autojump_clock):
    async def stop():
        await trio.sleep(0.5)
        me.check_running = AsyncMock(side_effect=LocalProtocolError("stopped"))
        me.replicas.end()

    me.readiness.cause = "joining"
    me.nursery.start_soon(stop)
    with pytest.raises(LocalProtocolError, match="stopped"):
        await me.start()
    assert trio.current_time() == START + 0.5
