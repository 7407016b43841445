"""The age of the state, and the fellows that are told when older state turns up."""

import attrs
import pytest

from tests.services.state.catching_up import (
    NEWS_OF_OLD_STATE,
    OLD_STATE,
    POLL,
    SAME,
    Member,
    joined_through,
    wanting_old_state,
)
from trio_gossip.services._state.status import CatchUpPhase
from trio_gossip.services._state.wire import parse_update_untrusted


@pytest.mark.parametrize(("peer", "is_behind"), [("seed", True), ("other", False)])
def test_news_of_older_state_costs_readiness_only_along_a_join(peer, is_behind):
    member = joined_through("seed")
    member.meet("other")
    member.catch_up.on_status_received(peer, NEWS_OF_OLD_STATE)
    assert member.is_behind is is_behind


def test_older_state_is_fetched_from_any_peer_that_says_that_it_has_it():
    member = wanting_old_state("a", "b")
    member.catch_up.on_status_received("b", OLD_STATE)
    assert member.sources == {"b"}


def test_a_member_that_has_the_older_state_already_inherits_its_age_and_stays_ready():
    member = joined_through("a")
    member.catch_up.on_status_received("a", attrs.evolve(SAME, age=600.0))
    assert not member.is_behind
    assert member.catch_up.status().age == 600
    assert not member.sent


def test_equal_records_prove_nothing_while_the_peer_itself_lacks_the_older_state():
    member = joined_through("a")
    member.catch_up.on_status_received("a", attrs.evolve(NEWS_OF_OLD_STATE, digest=SAME.digest))
    assert member.is_behind


def test_a_joining_peer_whose_file_has_the_same_records_costs_no_readiness():
    member = Member("a")
    member.catch_up.on_peer_visited("a", attrs.evolve(SAME, phase=CatchUpPhase.JOINING, age=600.0))
    assert not member.is_behind


def test_fellows_are_told_when_the_older_state_is_missed_and_when_it_has_arrived():
    member = joined_through("fellow")
    member.meet("a")
    member.catch_up.on_seed_responded("a", OLD_STATE)
    member.end_transfer("a")
    told = [(peer, parse_update_untrusted(payload).phase) for peer, payload in member.sent]
    assert told == [("fellow", CatchUpPhase.BEHIND), ("fellow", CatchUpPhase.SETTLED)]


def test_the_end_of_a_mere_doubt_costs_no_message():
    member = joined_through("fellow")
    member.meet("a")
    member.catch_up._doubt("a")
    member.run(POLL, a=SAME)
    assert not member.is_behind
    assert not member.sent


def test_a_fellow_that_has_gone_is_no_fellow_when_it_returns():
    member = Member("a", "b", "c")
    for name in "bc":
        member.catch_up.on_seed_responded(name, SAME)
    member.lose("b")
    member.meet("b")
    member.catch_up.on_status_received("b", OLD_STATE)
    assert not member.is_behind
    member.catch_up.on_seed_responded("a", OLD_STATE)
    assert [name for name, _ in member.sent] == ["c"]
