"""When a starting member is a newcomer, and who waits for it."""

import pytest

from tests.services.state.catching_up import EMPTY, FETCHING, NEWCOMER, SAME, Member
from tests.services.state.scripted import OWN_LIFE
from trio_gossip.services._state.holders import FIRST_KEYS_SECONDS
from trio_gossip.services._state.status import CatchUpPhase
from trio_gossip.services._state.wire import parse_update_untrusted


def test_a_member_stops_passing_for_a_newcomer_at_the_first_response_of_a_seed():
    member = Member("a")
    member.catch_up.on_readiness_changed(is_joining=True, is_leaving=False)
    assert member.catch_up.status().phase is CatchUpPhase.JOINING
    member.catch_up.on_seed_responded("a", SAME)
    assert member.catch_up.status().phase is CatchUpPhase.SETTLED


def starting(**lives):
    """Return a member without keys, whose first join has reached some newcomers."""
    member = Member()
    member.lacks_keys = True
    member.catch_up.on_readiness_changed(is_joining=True, is_leaving=False)
    for name, life in lives.items():
        member.meet(name, life=life)
        member.catch_up.on_seed_responded(name, NEWCOMER)
    return member


@pytest.mark.parametrize(
    ("status", "phase"), [(NEWCOMER, CatchUpPhase.JOINING), (SAME, CatchUpPhase.SETTLED)]
)
def test_a_member_that_has_met_only_newcomers_stays_one_while_it_dials(status, phase):
    member = starting(a=OWN_LIFE + 1)
    with member.catch_up.introduction.dialling():
        member.catch_up.on_seed_responded("a", status)
        assert member.phase is phase
    assert member.phase is CatchUpPhase.SETTLED


@pytest.mark.parametrize(
    ("lives", "phase"),
    [
        ({"a": OWN_LIFE - 1}, CatchUpPhase.JOINING),
        ({"a": OWN_LIFE - 1, "b": OWN_LIFE + 1}, CatchUpPhase.JOINING),
        ({"a": OWN_LIFE}, CatchUpPhase.SETTLED),
        ({"a": OWN_LIFE + 1}, CatchUpPhase.SETTLED),
    ],
)
def test_only_the_wait_for_an_older_newcomer_makes_peers_wait(lives, phase):
    assert starting(**lives).phase is phase


def test_a_member_without_keys_waits_for_as_long_as_its_peer_is_a_newcomer():
    member = starting(a=OWN_LIFE - 1)
    member.catch_up.on_peer_visited("a", NEWCOMER)
    member.run(FIRST_KEYS_SECONDS + 10, a=NEWCOMER)
    assert member.is_behind
    member.run(2, a=EMPTY)
    assert not member.is_behind
    assert not member.remarks


@pytest.mark.parametrize("life", [OWN_LIFE - 1, OWN_LIFE + 1], ids=["older", "younger"])
def test_a_newcomer_tells_its_visitors_once_when_it_has_settled(life):
    member = starting(a=life)
    with member.catch_up.introduction.dialling():
        member.meet("b")
        member.catch_up.on_peer_visited("b", NEWCOMER)
        member.catch_up.on_search_ended()
        assert not member.sent
    member.catch_up.on_search_ended()
    assert bool(member.sent) is (life > OWN_LIFE)
    member.catch_up.on_status_received("a", EMPTY)
    assert not member.is_behind
    told = [parse_update_untrusted(payload).phase for peer, payload in member.sent if peer == "b"]
    assert told == [CatchUpPhase.SETTLED]


@pytest.mark.parametrize(("peer", "status"), [("a", NEWCOMER), ("b", EMPTY)])
def test_only_its_settled_source_releases_a_member_without_keys(peer, status):
    member = starting(a=OWN_LIFE - 1, b=OWN_LIFE + 1)
    member.catch_up.on_status_received(peer, status)
    assert member.is_behind


def test_a_member_without_keys_waits_as_long_as_a_peer_that_awaits_a_holder():
    member = starting(a=OWN_LIFE - 1)
    member.run(FIRST_KEYS_SECONDS - 2, a=FETCHING)
    assert member.is_behind
    member.run(3, a=FETCHING)
    assert not member.is_behind
