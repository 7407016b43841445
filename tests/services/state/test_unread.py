"""The wait for a store that could not be read."""

import pytest

from tests.services.state.catching_up import NEWCOMER, UNREAD, Member, doubting, fetching
from trio_gossip.services._state.catch_up import (
    Lack,
)
from trio_gossip.services._state.unread import YOUNG_SECONDS
from trio_gossip.services._state.wait import (
    PATIENCE_SECONDS,
    WAIT_SECONDS_MAX,
)


@pytest.mark.parametrize(
    ("seconds", "is_joining", "has_history", "lack"),
    [
        pytest.param(0, False, False, Lack.PEER_STORE, id="new"),
        pytest.param(YOUNG_SECONDS, True, False, Lack.PEER_STORE, id="still joining"),
        pytest.param(YOUNG_SECONDS, False, False, Lack.NOTHING, id="running"),
        pytest.param(0, False, True, Lack.NOTHING, id="has data"),
    ],
)
def test_only_a_new_member_without_data_waits_for_a_peers_unread_store(
    seconds, is_joining, has_history, lack
):
    member = Member("a")
    member.catch_up.on_readiness_changed(is_joining=is_joining, is_leaving=False)
    member.has_history = has_history
    member.run(seconds)
    member.catch_up.on_status_received("a", UNREAD)
    assert member.catch_up.lack is lack


def test_no_member_waits_for_the_store_of_a_peer_whose_departure_it_would_miss():
    member = Member("a")
    member.catch_up.on_status_received("stranger", UNREAD)
    assert member.catch_up.lack is Lack.NOTHING


def test_neither_a_peers_store_nor_a_leave_replaces_the_wait_for_the_own_store():
    member = Member("a")
    member.catch_up.on_store_unreadable()
    member.catch_up.on_status_received("a", UNREAD)
    member.lose("me")
    assert member.catch_up.lack is Lack.OWN_STORE


@pytest.mark.parametrize(("gone", "unread"), [("a", None), ("me", None), ("b", "a")])
def test_the_wait_for_a_peers_store_lasts_while_both_members_are_active(gone, unread):
    member = Member("a", "b")
    member.catch_up.on_status_received("a", UNREAD)
    member.lose(gone)
    assert member.catch_up._unread.peer == unread


def test_the_wait_for_a_peers_store_has_no_time_limit_and_is_reported_if_it_is_long():
    member = Member("a")
    member.catch_up.on_status_received("a", UNREAD)
    member.run(PATIENCE_SECONDS - 1)
    assert not member.remarks
    member.run(WAIT_SECONDS_MAX)
    assert member.is_behind
    assert list(member.remarks) == ["unread store"]


def test_a_member_does_not_report_its_own_unread_store_as_a_peers():
    member = doubting("a")
    member.catch_up.on_store_unreadable()
    member.run(2 * PATIENCE_SECONDS)
    assert not member.remarks


@pytest.mark.parametrize(("has_history", "lack"), [(False, Lack.OWN_STORE), (True, Lack.NOTHING)])
def test_only_state_from_before_the_start_replaces_an_unread_store(has_history, lack):
    member = fetching("a")
    member.catch_up.on_store_unreadable()
    member.has_history = has_history
    member.end_transfer("a")
    assert member.catch_up.lack is lack


def test_a_newcomer_never_replaces_an_unread_store():
    member = doubting("a")
    member.catch_up.on_store_unreadable()
    member.has_history = True
    member.catch_up.on_peer_visited("a", NEWCOMER)
    assert member.catch_up.lack is Lack.OWN_STORE
