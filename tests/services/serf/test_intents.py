"""Intents about unknown members, and the timing of a member's own."""

import pytest

from tests.services.serf.messages import merge, message, state, unpack
from tests.services.serf.queries import NAMES, World
from trio_gossip.services._serf import service
from trio_gossip.services._serf.service import STATE_SLICE


@pytest.fixture
def world():
    return World()


@pytest.fixture
def serf(world):
    return world.services[NAMES[0]]


@pytest.fixture
def host(world):
    return world.hosts[NAMES[0]]


def test_unknown_members_in_a_state_do_not_displace_the_intents_of_known_ones(
    serf, host, monkeypatch
):
    monkeypatch.setattr(service, "STATUSES_MAX", 3)
    merge(serf, host, state(StatusLTimes={NAMES[1]: 5, "gone1": 6, "gone2": 7, "gone3": 8}))
    _, ours = unpack(serf.state())
    assert ours["StatusLTimes"][NAMES[1]] == 5


def test_an_intent_that_overtakes_its_member_counts_once_the_member_is_known(world, serf):
    serf.news_untrusted(message(1, LTime=5, Node="late"), NAMES[1])
    assert unpack(serf.state())[1]["StatusLTimes"] == {}
    world.services["late"] = None
    assert unpack(serf.state())[1]["StatusLTimes"] == {"late": 5}


def test_the_join_intent_waits_for_the_end_of_a_long_state(serf, host):
    merge(serf, host, state(Events=[None] * 2 * STATE_SLICE, LTime=42))
    assert unpack(host.broadcasts["intent", NAMES[0]])[1]["LTime"] == 42


def test_a_query_that_times_out_before_the_first_state_sends_no_stale_join_intent(
    world, serf, host
):
    world.ask(NAMES[1])
    world.now = host.deadline
    serf.handle_timeout()
    assert ("intent", NAMES[0]) not in host.broadcasts


def test_a_leaving_member_does_not_refute_an_intent_about_itself(serf, host):
    serf.farewell()
    leave = message(0, LTime=50, Node=NAMES[0], Prune=False)
    serf.news_untrusted(leave, NAMES[1])
    assert host.broadcasts["intent", NAMES[0]] == leave


def test_a_joining_member_skips_no_event_because_of_another_clock(serf, host):
    merge(serf, host, state(LTime=50, QueryLTime=50))
    serf.news_untrusted(message(3, LTime=1, Name="deploy", Payload=b""), NAMES[1])
    assert len(host.events) == 1


def test_many_members_that_have_left_take_several_turns_to_read(serf, host):
    serf.merge_untrusted(state(Events=[], LeftMembers=["gone"] * 2 * STATE_SLICE))
    serf.handle_timeout()
    assert not host.broadcasts  # the join intent follows the end of the state


def test_a_field_of_a_newer_agent_does_not_hide_the_rest_of_its_state(serf, host):
    merge(serf, host, message(2, Novelty=7, LTime=42))
    assert unpack(host.broadcasts["intent", NAMES[0]])[1]["LTime"] == 42
