"""How a replica ranks and asks its peers, and what it makes of their responses."""

import math

import pytest
import trio

from tests.clocks import START
from tests.runtime.replicas.scripted import FAILURE, snapshot_of
from trio_gossip import AnswerError, CallTimeoutError, MemberState, QuestionRefusedError
from trio_gossip._runtime.replicas.peers import STATUS_SECONDS, STEP_SECONDS, UnreachedError
from trio_gossip.services._replicas.search import Goal, NoStatus
from trio_gossip.services._replicas.wire import Status, Verb, encode


def refusal(reason):
    return QuestionRefusedError("refused", reason=reason)


async def test_peers_are_ranked_around_this_member(me):
    me.ranking[:] = ["a", "b", "me", "c"]
    assert me.peers.ranked() == ["a", "b", "c"]
    assert [me.peers.ranks_lower(name) for name in "abcx"] == [False, False, True, True]
    assert not me.peers.ranks_first_without("a")
    me.ranking.remove("b")
    assert [me.peers.ranks_first_without(name) for name in "ac"] == [True, False]


@pytest.mark.parametrize(
    ("change", "is_active", "is_still_alive"),
    [
        ({"incarnation": 2}, True, True),
        ({"life": 2}, True, False),
        ({"state": MemberState.SUSPECT}, True, False),
        ({"state": MemberState.LEFT}, False, False),
        (None, False, False),
    ],
)
async def test_only_the_same_unsuspected_process_is_still_alive(
    me, change, is_active, is_still_alive
):
    me.add("a")
    earlier = me.peers.member("a")
    if change is None:
        me.engine.peers.clear()
    else:
        me.change("a", **change)
    assert me.peers.is_active("a") == is_active
    assert me.peers.is_still_alive(earlier) == is_still_alive


async def test_each_response_and_refusal_has_its_status(me):
    peer = me.add("a")
    for response, status in [
        (encode(Status.HOLDING), Status.HOLDING),
        (encode(Status.LOADING), Status.LOADING),
        (encode(Status.ABSENT), Status.ABSENT),
        (encode(Status.STRANGER), NoStatus.SILENT),
        (FAILURE, NoStatus.SILENT),
        (refusal("no handler"), Status.ABSENT),
        (refusal("unsupported"), Status.ABSENT),
        (refusal("leaving"), NoStatus.LEAVING),
        (refusal("busy"), NoStatus.SILENT),
        (CallTimeoutError("late"), NoStatus.SILENT),
    ]:
        peer.responses[Verb.STATUS] = response
        assert await me.peers.status("a") is status, response


async def test_a_peer_that_could_not_do_its_part_differs_from_one_that_was_not_reached(me):
    peer = me.add("a")
    for response, kind, text in [
        (b"", AnswerError, "another version of the protocol for PUSH"),
        (encode(Status.UNKNOWN_VERB), AnswerError, "another version"),
        (refusal("too large"), AnswerError, "raise its message_bytes_max"),
        (AnswerError("raised"), AnswerError, "raised"),
        (refusal("busy"), UnreachedError, "refused"),
        (FAILURE, AnswerError, "'words' on a raised KeyError: oops"),
    ]:
        peer.responses[Verb.PUSH] = response
        with pytest.raises(kind, match=text) as caught:
            await me.peers.push("a", Verb.PUSH, b"")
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
async def test_each_call_accepts_only_its_own_statuses(me, method, verb, results):
    peer = me.add("a")
    arguments = ("a", snapshot_of()) if verb is Verb.PULL else ("a", verb, snapshot_of())
    for status in (Status.DIFFERS, Status.HOLDING, Status.LOADING, Status.ABSENT):
        peer.responses[verb] = encode(status, b"theirs")
        if status in results:
            assert await getattr(me.peers, method)(*arguments) == results[status]
        else:
            with pytest.raises(UnreachedError, match="a does not hold the state"):
                await getattr(me.peers, method)(*arguments)


async def test_no_call_goes_to_a_peer_that_has_gone_or_from_a_member_that_has_stopped(me):
    me.add("active")
    me.add("failed")
    me.change("failed", state=MemberState.FAILED)
    for name, me.stopped in [("unknown", False), ("failed", False), ("active", True)]:
        with pytest.raises(UnreachedError, match=f"{name} is gone"):
            await me.peers.pull(name, b"")
    assert me.client.calls == []


@pytest.mark.parametrize(
    ("goal", "found", "seconds"),
    [(Goal.ANY_HOLDER, "b", STEP_SECONDS), (Goal.FIRST_HOLDER, "b", STATUS_SECONDS)],
)
async def test_a_search_asks_on_after_a_step_but_only_until_it_has_a_candidate(
    me, autojump_clock, goal, found, seconds
):
    silent, *_ = [me.add(name) for name in "abc"]
    silent.delays[Verb.STATUS] = math.inf
    search = await me.peers.search("abc", goal)
    assert (search.found, trio.current_time() - START) == (found, seconds)
    assert me.times_of(Verb.STATUS) == [0, STEP_SECONDS]


async def test_a_peer_without_the_state_neither_delays_nor_ends_a_search(me, autojump_clock):
    me.add("a", status=Status.ABSENT)
    me.add("b")
    assert (await me.peers.search("ab", Goal.ANY_HOLDER)).found == "b"
    assert me.times_of(Verb.STATUS) == [0, 0]
