"""How a replica starts, against peers that the test plays."""

import math

import pytest
import trio

from tests.clocks import START
from tests.runtime.replicas.scripted import FAILURE, snapshot_of
from tests.runtime.scripted_calls import LOST
from trio_gossip import AnswerError, CallTimeoutError, ClusterStoppedError, LocalProtocolError
from trio_gossip._model.failures import Outcome
from trio_gossip._runtime.replicas.loader import _EAGER_SECONDS, STALL_SECONDS
from trio_gossip._runtime.replicas.peers import STEP_SECONDS
from trio_gossip.codec.messages import Answer
from trio_gossip.services._replicas.wire import Status, Verb, digest_of
from trio_gossip.services._rpc.channel import CONTROL


@pytest.mark.parametrize(
    ("ours", "theirs", "pushed"),
    [([], [], []), ([], [b"old"], []), ([b"own"], [b"old"], [snapshot_of(b"own")])],
)
async def test_a_newcomer_pushes_its_earlier_state_only_if_that_adds_to_the_holders(
    me, autojump_clock, ours, theirs, pushed
):
    me.process.words = set(ours)
    holder = me.add_peer("a", *theirs)
    await me.replicate()
    await trio.sleep(1.5)
    assert me.replicator.loaded_from == "a"
    assert me.process.words == holder.words == {*ours, *theirs}
    assert [call.body for call in me.calls if call.verb is Verb.REPAIR] == pushed
    assert (me.times_of(Verb.PULL), me.warnings) == ([0, 1], [])


@pytest.mark.parametrize(("response", "failures"), [(FAILURE, 1), (LOST, 0)])
async def test_a_first_push_is_reported_only_if_it_is_rejected(
    me, autojump_clock, response, failures
):
    me.process.words = {b"own"}
    me.add_peer("a").responses[Verb.REPAIR] = response
    await me.replicate()
    await trio.sleep(0.5)
    assert me.counters["replica_exchange_failed"] == failures


async def test_a_member_that_cannot_load_searches_eagerly_at_first(me, autojump_clock):
    me.add_peer("a", status=Status.LOADING)
    await me.keep_loading()
    await trio.sleep(_EAGER_SECONDS + 2)
    times = me.times_of(Verb.STATUS)
    assert times[:2] == [0, STEP_SECONDS]
    assert [at - _EAGER_SECONDS for at in times[-4:]] == [-STEP_SECONDS, 0, 1, 2]


async def test_a_stalled_pull_is_given_up_only_for_another_holder(me, autojump_clock):
    stalled = me.add_peer("a", b"old")
    stalled.delays[Verb.PULL] = math.inf
    await me.replicate(STALL_SECONDS + 1, is_required=False)
    assert me.warnings[0].endswith("goes on loading: the snapshot of a has not arrived")
    me.add_peer("b", b"old")
    await stalled.node.streams[-1].send(Answer(CONTROL, Outcome.FREE, b""))  # a sign of life
    await trio.sleep(2 * STALL_SECONDS - 0.5)
    assert me.times_of(Verb.PULL) == [0, 3 * STALL_SECONDS]
    assert me.replicator.loaded_from == "b"


async def test_a_start_without_a_timeout_waits_for_a_slow_holder(me, autojump_clock):
    me.add_peer("a", b"old").delays[Verb.PULL] = 100
    await me.replicate(None)
    assert (me.process.words, trio.current_time() - START) == ({b"old"}, 100)


async def test_a_required_replica_that_does_not_load_frees_its_name(me, autojump_clock):
    me.add_peer("a", status=Status.LOADING)
    me.set_unready("joining")
    with pytest.raises(CallTimeoutError, match=r"did not load within 0\.5 s: joining"):
        await me.replicate(0.5)
    me.calls.clear()
    await trio.sleep(1)
    await me.drain()
    me.features.draining.resume()
    await trio.sleep(1)
    assert (me.calls, me.warnings, me.features.topics.subscriber_counts()) == ([], [], {})
    assert await me.serve(Verb.PUSH, snapshot_of(b"word")) == (Status.ABSENT, b"")
    assert me.process.words == set()

    me.set_unready(None)
    await me.replicate()
    with pytest.raises(LocalProtocolError, match="already has a replica 'sets'"):
        await me.replicate()


async def test_a_holders_failure_is_raised_by_the_start(me, autojump_clock):
    me.add_peer("a").responses[Verb.PULL] = FAILURE
    with pytest.raises(AnswerError, match="oops"):
        await me.replicate()


async def test_a_failure_after_the_start_has_returned_is_reported_and_retried(me, autojump_clock):
    await me.keep_loading()
    me.add_peer("a", b"old")
    me.process.failing = {"merge"}
    await trio.sleep(1)
    assert me.warnings == ["replica 'sets' could not load: me cannot merge"]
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
    announced = me.listen()
    assert await me.serve(Verb.PULL) == (Status.LOADING, b"")
    is_digest = verb in (Verb.OFFER, Verb.COMPARE)
    status, _ = await me.serve(verb, digest_of(snapshot_of()) if is_digest else snapshot_of(b"new"))
    assert status is (Status.HOLDING if is_loaded else Status.LOADING)
    assert me.replicator.loaded_from == ("a" if is_loaded else None)
    assert announced == []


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
    warning = "replica 'sets' did not start, so the writes of a may be lost"
    assert me.warnings == ([warning] if is_heir else [])


async def test_the_first_member_learns_at_once_that_its_snapshot_fails(me, autojump_clock):
    me.process.failing = {"snapshot"}
    with pytest.raises(ZeroDivisionError):
        await me.replicate()
    assert trio.current_time() == START


async def test_a_holder_that_is_lost_in_a_pull_does_not_prove_the_state_empty(me, autojump_clock):
    me.add_peer("a", b"old").responses[Verb.PULL] = LOST
    with pytest.raises(CallTimeoutError, match=r"did not load within .* s: a: .* call did not end"):
        await me.replicate(1.5 * STEP_SECONDS)


async def test_a_hand_over_ends_a_pull_that_hangs(me, autojump_clock):
    me.add_peer("a", b"old").delays[Verb.PULL] = math.inf
    await me.keep_loading()
    await me.serve(Verb.HAND_OVER, snapshot_of(b"old"))
    await trio.sleep(1.5)
    assert len(me.times_of(Verb.PULL)) == 2, "the first repair must follow"


async def test_a_start_ends_with_the_error_of_a_member_that_stops(me, autojump_clock):
    async def stop():
        await trio.sleep(0.5)
        await me.stop()

    me.set_unready("joining")
    me.nursery.start_soon(stop)
    with pytest.raises(ClusterStoppedError):
        await me.replicate()
    assert trio.current_time() == START + 0.5
