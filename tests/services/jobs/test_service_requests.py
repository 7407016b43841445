"""When the jobs service sends a request, and which messages it accepts."""

from itertools import pairwise

import attrs
import pytest

from tests.services.jobs.ranked import (
    BARE_ENGINE,
    CLAIMING,
    LEASED,
    NAME,
    NEWS,
    OFFERING,
    PLAIN,
    RUNNING,
)
from tests.services.jobs.served import RETRY, Served
from trio_gossip._model.members import MemberState
from trio_gossip.engine._service import MOMENT, RequestRefusedError
from trio_gossip.services._jobs import wire
from trio_gossip.services._jobs.peer_counts import MUTE_SECONDS
from trio_gossip.services._jobs.service import OBJECTION_PAUSES, RENEWALS
from trio_gossip.services._jobs.wire import DELETED, Row, parse_untrusted


def unanswered():
    """Return a world in which "b" has not got the one request with a change of "a"."""
    world = Served("ab")
    world.routes["b"].clear()
    world.pose("a", OFFERING)
    (request,) = world.run_for(0)
    return world, request


def is_mute(world):
    return world["a"].peer_counts.reach(world.now).is_mute


def test_a_change_reaches_each_peer_with_one_request():
    world = Served("abc")
    world.pose("a", OFFERING)
    assert [request.next_hop for request in world.run_for(60)] == ["b", "c"]
    assert NAME in world["c"].tables.by_job


def test_a_member_is_mute_if_only_its_peers_requests_arrive():
    world, _ = unanswered()
    world.run_for(MUTE_SECONDS + 1)
    world.ask("b")
    assert is_mute(world)


def test_a_pause_of_this_process_is_not_taken_for_the_silence_of_its_peers():
    world, _ = unanswered()
    world.now += MUTE_SECONDS + 60
    world.run_for(0)
    assert not is_mute(world)


def test_a_member_that_has_left_sends_no_request():
    world, _ = unanswered()
    world.members["a"] = attrs.evolve(world.members["a"], state=MemberState.LEFT)
    assert world.run_for(5) == []


def test_a_standby_waits_out_the_lease_of_a_removed_runner_without_polling_it():
    world = Served("ab")
    world.pose("b", RUNNING | wire.LEASED, token=1)
    world.talk(*"ab")
    job = world["a"].offer(PLAIN, world.now)
    world.fail("b")
    assert world.run_for(2 * world["a"].lease) == []
    assert job.is_running


def test_a_new_peer_is_told_of_an_entry():
    world = Served("ab", have_met=False)
    world.pose("a", OFFERING)
    world.run_for(1)
    assert NAME in world["b"].tables.by_job


def test_a_new_peer_is_told_of_a_record_whose_job_nobody_has():
    world = Served("ab", have_met=False)
    world["a"].tables.publish(NAME, NEWS)
    world.run_for(1)
    assert world["b"].records[NAME] == NEWS


def test_a_new_peer_gets_no_request_for_a_job_that_is_gone():
    world = Served("ab", have_met=False)
    world.show("a", "a")
    world.pose("a", OFFERING)
    world["a"].tables.write(NAME, DELETED)
    world.run_for(0)
    world.show("a", "ab")
    assert world.run_for(5) == []


@pytest.mark.parametrize("has_asked", [False, True])
def test_the_entries_of_a_peer_that_was_removed_by_mistake_are_fetched_again(has_asked):
    world = Served("ab")
    world.pose("b", RUNNING)
    world.talk(*"ab")
    world.show("a", "a")
    world.show("a", "ab")
    if has_asked:
        world.ask("b")
    world.run_for(1)
    assert NAME in world["a"].tables.claimants
    assert world.run_for(60) == []


def test_a_first_request_gets_only_a_response_from_a_member_without_jobs():
    world = Served("ab", have_met=False)
    world.ask("b")
    assert [sent.message.is_request for sent in world.host.sent] == [False]
    assert world.run_for(5) == []


def test_the_entries_that_did_not_fit_into_a_peers_message_are_fetched():
    world = Served("ab")
    for number in range(50):
        world["b"].tables.write(b"%d" % number, Row(OFFERING, 0))
    world.ask("b", room=200)
    assert len(world["a"].tables.by_job) < 50
    world.run_for(0)
    assert len(world["a"].tables.by_job) == 50


def test_a_peer_that_reports_a_stranger_is_asked_ever_less_often_until_the_stranger_is_gone():
    world = Served("abc")
    world.show("a", "ac")
    world.pose("b", CLAIMING)
    world.talk(*"bc")
    job = world["a"].offer(PLAIN, world.now)
    times = [request.at for request in world.run_for(0.5)]
    pauses = [round(after - before, 4) for before, after in pairwise(times) if after > before]
    least, most = OBJECTION_PAUSES
    assert pauses[:2] == [least, 2 * least]
    assert pauses[-1] == most
    assert not job.is_running

    world.show("c", "ac")
    world.run_for(most)
    assert job.is_running


@pytest.mark.parametrize("early", [0.0, 0.9 * MOMENT])
def test_a_lease_is_renewed_once_in_each_interval_even_if_deadlines_fire_early(early):
    world = Served("abc")
    world.early = early
    job = world["a"].offer(LEASED, world.now)
    world.run_for(0.5)
    requests = world.run_for(2 * world["a"].lease)
    assert [request.next_hop for request in requests] == ["b", "c"] * 2 * RENEWALS
    assert job.is_running
    assert not job.is_stopping


def test_a_table_that_needs_several_datagrams_is_sent_without_a_pause():
    world = Served("ab")
    for number in range(20):
        world["a"].tables.write(b"%200d" % number, Row(OFFERING, 0))
    assert len(world.run_for(0)) > 2
    assert len(world["b"].tables.by_job) == 20


@pytest.mark.parametrize("has_arrived", [True, False])
def test_a_peers_request_ends_the_back_off_only_if_it_acknowledges_ours(has_arrived):
    world, request = unanswered()
    if has_arrived:
        world.deliver(wire.encode(request.message))
    world.pose("b", OFFERING)
    world.ask("b")
    world.pose("a", CLAIMING)
    assert len(world.run_for(RETRY / 2)) == has_arrived


def test_a_response_that_acknowledges_nothing_does_not_cause_a_storm_of_requests():
    world, _ = unanswered()
    world.deliver(world.message("b", "a"))
    world.service.news_untrusted(world.altered("b", is_request=False), "b")
    assert world.run_for(RETRY / 2) == []
    assert len(world.run_for(RETRY)) == 1


@pytest.mark.parametrize(
    ("sender", "changes"),
    [
        pytest.param({}, {"source": "stranger"}, id="from an unknown member"),
        pytest.param({}, {"target": "c"}, id="for another member"),
        pytest.param({"life": 1}, {"life": 2}, id="from another process"),
        pytest.param(BARE_ENGINE, {}, id="from a member that announces no jobs service"),
    ],
)
def test_a_request_that_is_not_from_a_peer_to_this_member_is_refused(sender, changes):
    world = Served("ab")
    world.change("b", **sender)
    request = world.altered("b", **changes)
    with pytest.raises(RequestRefusedError):
        world.service.answer_untrusted(request, parse_untrusted(request).source)


def test_a_peer_whose_life_is_unknown_gets_a_response():
    world = Served("ab")
    response = world.service.answer_untrusted(world.altered("b", life=2), "b")
    assert parse_untrusted(response).target == "b"


@pytest.mark.parametrize(("previous_hop", "next_hops"), [("b", ["c"]), ("d", [])])
def test_a_message_for_another_member_is_relayed_only_once(previous_hop, next_hops):
    world = Served("abcd")
    world.service.news_untrusted(world.message("b", "c"), previous_hop)
    assert [sent.next_hop for sent in world.host.sent] == next_hops
