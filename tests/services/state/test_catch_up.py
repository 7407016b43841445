"""When a member counts as behind, and what it tells its peers."""

from collections.abc import Container

import attrs
import pytest

from tests.services.state.catching_up import (
    DIFFERENT,
    NEWCOMER,
    OLD_STATE,
    POLL,
    SAME,
    UNREAD,
    Member,
    doubting,
    fetching,
    joined_through,
    wanting_old_state,
)
from tests.services.state.scripted import OWN_LIFE
from trio_gossip.services._state.catch_up import (
    INTRODUCTION_SECONDS,
)
from trio_gossip.services._state.status import CatchUpPhase
from trio_gossip.services._state.wait import (
    FIRST_POLL_SECONDS,
)

# -- the status ------------------------------------------------------------------------------------


def test_a_member_with_an_unread_store_reports_no_age_for_which_peers_would_wait():
    member = Member()
    member.catch_up.on_store_unreadable()
    member.write()
    member.run(30)
    assert member.catch_up.status().age is None
    member.catch_up.on_store_read()
    assert member.catch_up.status().age == 30


@pytest.mark.parametrize(
    ("unread", "phase"), [(None, CatchUpPhase.BEHIND), ("me", CatchUpPhase.FETCHING)]
)
def test_a_member_reports_the_older_state_that_it_waits_for(unread, phase):
    member = wanting_old_state("a")
    if unread:
        member.catch_up.on_store_unreadable()
    status = member.catch_up.status()
    assert (status.phase, status.age) == (phase, OLD_STATE.age)


def test_a_mere_doubt_does_not_make_peers_wait():
    assert doubting("a").catch_up.status().phase is CatchUpPhase.SETTLED


def test_a_newcomer_with_an_unread_store_does_not_cost_a_running_member_its_readiness():
    newcomer = Member()
    newcomer.catch_up.on_readiness_changed(is_joining=True, is_leaving=False)
    newcomer.catch_up.on_store_unreadable()
    running = Member()
    running.has_history = True
    running.meet("new")
    running.catch_up.on_peer_visited("new", newcomer.catch_up.status())
    assert not running.is_behind


def test_the_state_does_not_pass_for_complete_while_a_store_may_add_to_it():
    member = Member()
    catch_up = member.catch_up
    catch_up.on_store_unreadable()
    assert catch_up.status().phase is CatchUpPhase.FETCHING
    catch_up.on_store_read()
    member.is_passing_on = True
    assert catch_up.status().phase is CatchUpPhase.FETCHING


# -- reasons for doubt -----------------------------------------------------------------------------


@pytest.mark.parametrize(("peers", "is_behind"), [("", False), ("ab", True)])
def test_a_member_that_becomes_active_is_behind_if_it_has_peers_to_ask(peers, is_behind):
    member = Member(*peers)
    member.catch_up.on_self_active()
    assert member.is_behind is is_behind


@pytest.mark.parametrize("holds_lease", [True, False])
def test_a_member_that_outlived_its_peers_stays_ready_only_if_it_kept_its_lease(holds_lease):
    member = joined_through("a")
    member.holds_lease = holds_lease
    member.lose("a")
    member.meet("b")
    assert member.is_behind is not holds_lease


def test_a_lease_does_not_excuse_a_member_from_asking_its_very_first_peer():
    member = Member()
    member.holds_lease = True
    member.meet("a")
    assert member.is_behind


@pytest.mark.parametrize(
    ("life", "seconds", "is_behind"),
    [
        pytest.param(OWN_LIFE - 1, 0, True, id="an elder"),
        pytest.param(OWN_LIFE - 1, INTRODUCTION_SECONDS, False, id="a newcomer with a slow clock"),
        pytest.param(OWN_LIFE + 1, 0, False, id="a newcomer"),
        pytest.param(0, 0, False, id="no start time"),
    ],
)
def test_only_an_elder_that_appears_in_the_first_seconds_costs_readiness(life, seconds, is_behind):
    member = joined_through("a")
    member.run(seconds)
    member.meet("b", life=life)
    assert member.is_behind is is_behind


@pytest.mark.parametrize(
    ("phase", "seconds", "is_behind"),
    [
        pytest.param(CatchUpPhase.SETTLED, 0, True, id="a member that has just appeared"),
        pytest.param(CatchUpPhase.JOINING, 30, True, id="a newcomer"),
        pytest.param(CatchUpPhase.SETTLED, 30, False, id="a periodic exchange"),
    ],
)
def test_a_visitors_older_state_is_awaited_only_if_the_visit_is_a_join(phase, seconds, is_behind):
    member = joined_through("a")
    member.meet("b")
    member.run(seconds)
    member.catch_up.on_peer_visited("b", attrs.evolve(OLD_STATE, phase=phase))
    assert member.is_behind is is_behind


@pytest.mark.parametrize(
    ("visitor", "has_asked", "is_behind"),
    [("a", True, False), ("b", False, False), ("b", True, True)],
)
def test_a_visitor_ends_the_wait_unless_another_peer_has_been_asked(visitor, has_asked, is_behind):
    member = Member()
    member.meet("a")
    member.meet("b")
    if has_asked:
        member.catch_up._doubt("a")
        member.run(POLL)
    member.catch_up.on_peer_visited(visitor, SAME)
    assert member.is_behind is is_behind


@pytest.mark.parametrize(("newcomer", "is_behind"), [("a", False), ("b", True)])
def test_a_newcomer_dispels_only_the_doubt_that_it_has_caused(newcomer, is_behind):
    member = doubting("a", "b")
    member.catch_up.on_peer_visited(newcomer, NEWCOMER)
    assert member.is_behind is is_behind


@pytest.mark.parametrize("waiting", [wanting_old_state, fetching])
def test_a_newcomer_does_not_end_the_wait_for_state_that_is_known_to_exist(waiting):
    member = waiting("a")
    member.catch_up.on_peer_visited("a", NEWCOMER)
    assert member.is_behind


@pytest.mark.parametrize(
    ("change", "is_kept"),
    [
        ({}, True),
        ({"is_leaving": False}, False),
        ({"is_stored": False}, False),
        ({"digest": 7}, False),
    ],
)
def test_the_keys_count_as_stored_only_if_a_peer_leaves_with_the_same_in_a_file(change, is_kept):
    catch_up = Member("a").catch_up
    leaving = attrs.evolve(SAME, is_leaving=True, is_stored=True)
    catch_up.on_status_received("a", attrs.evolve(leaving, **change))
    assert catch_up.is_in_peer_store is is_kept


def test_an_unasked_peer_with_the_same_records_does_not_dispel_a_doubt():
    member = doubting("a", "b")
    member.catch_up.on_status_received("b", SAME)
    assert member.is_behind


# -- members that have gone -------------------------------------------------------------


def test_the_latest_peer_that_is_still_there_is_asked_first():
    member = Member("a", "b")
    for name in "cde":
        member.meet(name)
    member.lose("e")
    member.catch_up.on_writes_missed(())
    member.run(FIRST_POLL_SECONDS)
    assert member.asked == ["d"]


def test_a_witness_that_has_gone_is_not_awaited():
    member = Member("a", "b")
    member.catch_up.on_writes_missed(["a", "b"])
    member.lose("a")
    member.run(POLL, b=SAME)
    assert not member.is_behind


@pytest.mark.parametrize("status", [None, DIFFERENT], ids=["source", "transfer"])
def test_another_peer_is_asked_at_once_if_the_awaited_one_has_gone(status):
    member = doubting("a", "b")
    if status is not None:
        member.run(POLL, a=status)
        member.catch_up.on_writes_missed(())  # so that it is no longer the source
    member.lose("a")
    member.run(0)
    assert member.asked == ["b"]


def test_no_table_keeps_the_name_of_a_member_that_has_gone():
    member = Member("a", "b")
    member.meet("gone")
    member.catch_up.on_writes_missed(["gone"])
    member.catch_up.on_seed_responded("gone", UNREAD)
    member.catch_up.on_seed_responded("gone", DIFFERENT)

    def tables_with_the_name():
        fields = vars(member.catch_up) | vars(member.catch_up._wait) | vars(member.catch_up._unread)
        return {
            field
            for field, value in fields.items()
            if value == "gone" or (isinstance(value, Container) and "gone" in value)
        }

    expected = {"_recent", "_fellows", "peer", "source", "witnesses", "transfers"}
    assert tables_with_the_name() == expected
    member.lose("gone")
    assert tables_with_the_name() == set()
