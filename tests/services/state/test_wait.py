"""Whom a member that is behind asks and fetches from, and when it gives up."""

import math

import attrs
import pytest

from tests.services.state.catching_up import (
    DIFFERENT,
    EMPTY,
    FETCHING,
    NEWCOMER,
    POLL,
    SAME,
    UNKNOWN,
    UNKNOWN_WITHOUT_SHARED_KEYS,
    Member,
    doubting,
    fetching,
    wanting_old_state,
)
from trio_gossip._model.failures import RefusalReason
from trio_gossip._model.refusals import refusal_error
from trio_gossip.services._state.records import Scope
from trio_gossip.services._state.status import CatchUpPhase
from trio_gossip.services._state.wait import (
    PATIENCE_SECONDS,
    STALL_SECONDS,
    WAIT_SECONDS_MAX,
)


@pytest.mark.parametrize(
    ("peer", "unread", "sources"), [("a", None, {"a"}), ("b", None, set()), ("b", "me", {"b"})]
)
def test_only_witnesses_are_fetched_from_unless_a_store_is_unread(peer, unread, sources):
    member = Member("a", "b")
    if unread:
        member.catch_up.on_store_unreadable()
    member.catch_up._doubt(witnesses=["a"])
    member.catch_up.on_seed_responded(peer, DIFFERENT)
    assert member.sources == sources


def test_a_member_is_ready_once_it_has_asked_each_witness():
    member = Member(*"abcdefgh")
    member.catch_up._doubt("a", witnesses=["g", "h"])
    member.run(POLL, g=SAME, h=SAME)
    assert not member.is_behind
    assert member.counters["state_status_asked"] == 2


@pytest.mark.parametrize("status", [SAME, EMPTY])
def test_a_peer_with_nothing_to_fetch_ends_the_wait_without_a_transfer(status):
    member = doubting("a")
    member.write()
    member.run(POLL, a=status)
    assert not member.is_behind


@pytest.mark.parametrize("status", [SAME, DIFFERENT])
def test_a_peer_that_is_behind_itself_neither_ends_the_wait_nor_is_fetched_from(status):
    member = doubting("a")
    member.run(POLL, a=attrs.evolve(status, phase=CatchUpPhase.BEHIND))
    assert member.is_behind
    assert not member.sources


@pytest.mark.parametrize(
    ("waiting", "status", "sources"),
    [
        (wanting_old_state, UNKNOWN, {"b"}),
        (wanting_old_state, UNKNOWN_WITHOUT_SHARED_KEYS, set()),
        (doubting, UNKNOWN_WITHOUT_SHARED_KEYS, {"b"}),
    ],
)
def test_a_peer_of_unknown_phase_is_fetched_from_unless_it_lacks_the_keys(waiting, status, sources):
    member = waiting("a", "b")
    member.catch_up.on_seed_responded("b", status)
    assert member.sources == sources


@pytest.mark.parametrize("status", [FETCHING, NEWCOMER])
def test_a_peer_that_is_getting_the_state_prolongs_the_wait_but_not_for_ever(status):
    member = doubting("a")
    member.run(2 * PATIENCE_SECONDS, a=status)
    assert member.is_behind
    member.run(WAIT_SECONDS_MAX, a=status)
    assert not member.is_behind


def test_a_comparison_that_is_already_running_is_awaited_and_not_repeated():
    member = doubting("a")
    member.planes[Scope.SHARED].fetch("a", ended=None)
    member.run(2 * PATIENCE_SECONDS, a=DIFFERENT)
    assert member.is_behind
    assert not member.planes[Scope.STATE].transfers


@pytest.mark.parametrize(("seconds", "sources"), [(0, {"a"}), (STALL_SECONDS, {"a", "b"})])
def test_the_state_is_transferred_twice_only_if_the_first_transfer_stalls(seconds, sources):
    member = fetching("a", "b")
    member.run(seconds)
    member.catch_up.on_seed_responded("b", DIFFERENT)
    assert member.sources == sources


def test_a_member_stays_behind_until_both_scopes_have_arrived():
    member = fetching("a")
    member.planes[Scope.STATE].transfers["a"](True)
    assert member.is_behind
    member.planes[Scope.SHARED].transfers["a"](True)
    assert not member.is_behind


def test_a_transfer_from_an_earlier_wait_does_not_end_the_next():
    member = fetching("a", "b")
    member.catch_up.on_seed_responded("b", SAME)
    member.catch_up._doubt("b")
    member.end_transfer("a")
    assert member.is_behind


def test_a_response_from_an_earlier_wait_does_not_end_the_next():
    member = doubting("a", "b")
    member.run(POLL)
    member.catch_up.on_seed_responded("b", SAME)
    member.catch_up._doubt("b")
    member.answer("a", SAME)
    assert member.is_behind


@pytest.mark.parametrize(("responses", "is_behind"), [(1, True), (0, False)])
def test_a_broken_transfer_prolongs_the_wait_only_if_it_made_progress(responses, is_behind):
    member = fetching("a")
    member.run(PATIENCE_SECONDS - 1)
    member.planes[Scope.SHARED].responses += responses
    member.end_transfer("a", has_succeeded=False)
    member.run(2)
    assert member.is_behind is is_behind


def test_another_peer_is_asked_after_a_transfer_without_any_response():
    member = fetching("a")
    member.meet("b")
    member.end_transfer("a", has_succeeded=False)
    member.run(POLL)
    assert member.asked == ["b"]


def test_a_failed_transfer_does_not_displace_the_peer_that_caused_a_later_doubt():
    member = fetching("a", "b")
    member.catch_up._doubt("b")
    member.meet("c")
    member.end_transfer("a", has_succeeded=False)
    member.run(POLL)
    assert member.asked == ["b"]


@pytest.mark.parametrize(
    ("waiting", "unread", "asked"),
    [(doubting, None, "a"), (doubting, "me", "b"), (wanting_old_state, None, "b")],
)
def test_only_a_mere_doubt_keeps_a_member_asking_the_same_peer(waiting, unread, asked):
    member = waiting("a")
    if unread:
        member.catch_up.on_store_unreadable()
    member.meet("b")
    member.run(POLL)
    member.answer("a", FETCHING)
    member.run(POLL)
    assert member.asked == [asked]


@pytest.mark.parametrize(
    ("reason", "asked"),
    [
        pytest.param(RefusalReason.NOT_ADMITTED, "a", id="it does not know this member yet"),
        pytest.param(RefusalReason.BUSY, "a", id="it is busy"),
        pytest.param(RefusalReason.WRONG_MEMBER, "b", id="another process has its address"),
    ],
)
def test_a_peer_is_asked_again_after_a_refusal_unless_another_process_sent_it(reason, asked):
    member = doubting("a")
    member.meet("b")
    member.run(POLL)
    member.respond("a", refusal_error("refused", reason, ""))
    member.run(POLL)
    assert member.asked == [asked]


@pytest.mark.parametrize("gone", ["ab", ["me"]], ids=["its peers", "the member"])
def test_the_wait_ends_without_a_warning_when_nobody_is_left_to_ask(gone):
    member = doubting("a", "b")
    for name in gone:
        member.lose(name)
    member.run(POLL)
    assert not member.is_behind
    assert not member.remarks


def test_a_member_that_gets_no_response_becomes_ready_in_the_end_and_says_so():
    member = doubting("a")
    member.run(PATIENCE_SECONDS - 1)
    assert member.is_behind
    member.run(2)
    assert not member.is_behind
    assert list(member.remarks) == ["state wait"]
    assert member.catch_up.deadline == math.inf


def test_after_the_time_limit_a_transfer_may_finish_but_no_other_peer_is_asked():
    member = fetching("a")
    member.run(PATIENCE_SECONDS)
    member.meet("b")
    member.run(PATIENCE_SECONDS)
    assert member.is_behind
    assert not member.asked
