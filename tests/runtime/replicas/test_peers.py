"""How a replica ranks and asks its peers, and what it makes of their responses."""

import math

import attrs
import pytest
import trio

from tests.clocks import START
from tests.runtime.replicas.scripted import FAILURE, NAME, snapshot_of
from tests.runtime.scripted_calls import LOST, Failure
from trio_gossip import AnswerError
from trio_gossip._model.failures import Outcome
from trio_gossip._runtime.replicas.peers import STATUS_SECONDS, STEP_SECONDS, Peers, UnreachedError
from trio_gossip.services._replicas.search import Goal, NoStatus
from trio_gossip.services._replicas.wire import Status, Verb, encode
from trio_gossip.services._rpc.channel import LEAVING, YIELDS

BUSY = Failure(Outcome.BUSY, "refused")


@pytest.fixture
async def peers(me):
    return Peers(me.driver, me.features.ownership, me.features.rpc_client, NAME)


async def test_peers_are_ranked_around_this_member(me, peers):
    for name in ("b", "top", "a"):
        me.add_peer(name)
    assert peers.ranked() == ["top", "a", "b"]
    assert [peers.ranks_lower(name) for name in ("top", "a", "b", "x")] == [False, True, True, True]
    assert [peers.ranks_first_without(name) for name in ("top", "a")] == [True, False]


@pytest.mark.parametrize(
    ("change", "is_active", "is_still_alive"),
    [
        ("announce", True, True),
        ("restart", True, False),
        ("suspect", True, False),
        ("leave", False, False),
    ],
)
async def test_only_the_same_unsuspected_process_is_still_alive(
    me, peers, change, is_active, is_still_alive
):
    peer = me.add_peer("a")
    earlier = peers.member("a")
    getattr(peer.node, change)()
    assert peers.is_active("a") == is_active
    assert peers.is_still_alive(earlier) == is_still_alive


async def test_a_peer_that_is_not_listed_is_not_alive(me, peers):
    unlisted = attrs.evolve(me.engine.local, name="a")
    assert not peers.is_active("a")
    assert not peers.is_still_alive(unlisted)


async def test_each_response_and_refusal_has_its_status(me, peers):
    peer = me.add_peer("a")
    for response, status in [
        (encode(Status.HOLDING), Status.HOLDING),
        (encode(Status.LOADING), Status.LOADING),
        (encode(Status.ABSENT), Status.ABSENT),
        (encode(Status.STRANGER), NoStatus.SILENT),
        (FAILURE, NoStatus.SILENT),
        (Failure(Outcome.UNKNOWN, "no handler"), Status.ABSENT),
        (Failure(Outcome.UNKNOWN, YIELDS), Status.ABSENT),
        (Failure(Outcome.BUSY, LEAVING), NoStatus.LEAVING),
        (BUSY, NoStatus.SILENT),
        (LOST, NoStatus.SILENT),
    ]:
        peer.responses[Verb.STATUS] = response
        assert await peers.status("a") is status, response


async def test_a_peer_that_could_not_do_its_part_differs_from_one_that_was_not_reached(me, peers):
    peer = me.add_peer("a")
    for response, kind, text in [
        (b"", AnswerError, "another version of the protocol for PUSH"),
        (encode(Status.UNKNOWN_VERB), AnswerError, "another version"),
        (Failure(Outcome.TOO_LONG, "too large"), AnswerError, "raise its message_bytes_max"),
        (Failure(Outcome.RAISED, "KeyError: raised"), AnswerError, "raised"),
        (BUSY, UnreachedError, "refused"),
        (FAILURE, AnswerError, "'sets' on a raised KeyError: oops"),
    ]:
        peer.responses[Verb.PUSH] = response
        with pytest.raises(kind, match=text) as caught:
            await peers.push("a", Verb.PUSH, b"")
    assert (caught.value.remote_type, caught.value.remote_message) == ("KeyError", "oops")


@pytest.mark.parametrize(
    ("method", "verb", "results"),
    [
        ("pull", Verb.PULL, {Status.DIFFERS: b"theirs", Status.HOLDING: None}),
        ("push", Verb.PUSH, {Status.HOLDING: None, Status.LOADING: None}),
        (
            "differs",
            Verb.OFFER,
            {Status.DIFFERS: True, Status.HOLDING: False, Status.LOADING: False},
        ),
    ],
)
async def test_each_call_accepts_only_its_own_statuses(me, peers, method, verb, results):
    peer = me.add_peer("a")
    arguments = ("a", snapshot_of()) if verb is Verb.PULL else ("a", verb, snapshot_of())
    for status in (Status.DIFFERS, Status.HOLDING, Status.LOADING, Status.ABSENT):
        peer.responses[verb] = encode(status, b"theirs")
        if status in results:
            assert await getattr(peers, method)(*arguments) == results[status]
        else:
            with pytest.raises(UnreachedError, match="a does not hold the state"):
                await getattr(peers, method)(*arguments)


async def test_no_call_goes_to_a_peer_that_has_gone_or_from_a_member_that_has_stopped(me, peers):
    me.add_peer("active")
    me.add_peer("failed").node.fail()
    for name in ("unknown", "failed", "active"):
        if name == "active":
            await me.stop()
        with pytest.raises(UnreachedError, match=f"{name} is gone"):
            await peers.pull(name, b"")
    assert me.calls == []


@pytest.mark.parametrize(
    ("goal", "found", "seconds"),
    [(Goal.ANY_HOLDER, "b", STEP_SECONDS), (Goal.FIRST_HOLDER, "b", STATUS_SECONDS)],
)
async def test_a_search_asks_on_after_a_step_but_only_until_it_has_a_candidate(
    me, peers, autojump_clock, goal, found, seconds
):
    silent, *_ = [me.add_peer(name) for name in "abc"]
    silent.delays[Verb.STATUS] = math.inf
    search = await peers.search("abc", goal)
    assert (search.found, trio.current_time() - START) == (found, seconds)
    assert me.times_of(Verb.STATUS) == [0, STEP_SECONDS]


async def test_a_peer_without_the_state_neither_delays_nor_ends_a_search(me, peers, autojump_clock):
    me.add_peer("a", status=Status.ABSENT)
    me.add_peer("b")
    assert (await peers.search("ab", Goal.ANY_HOLDER)).found == "b"
    assert me.times_of(Verb.STATUS) == [0, 0]
