"""When a member claims a job and starts it, and which members it waits for."""

import math

import attrs
import pytest

from tests.clocks import START
from tests.services.jobs.boards import Boards
from tests.services.jobs.ranked import (
    BARE_ENGINE,
    CLAIMING,
    LEASED,
    NAME,
    OFFERING,
    ONCE,
    PERIODIC,
    PLAIN,
    RUNNING,
    Ranked,
)
from trio_gossip._model.addresses import Address
from trio_gossip.services._jobs.board import START_SECONDS
from trio_gossip.services._jobs.election import LEASE_HOLD
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.record import JobRecord, Mark
from trio_gossip.services._jobs.stalls import POLL_SECONDS
from trio_gossip.services._jobs.wire import DONE, PRESENT


def claim(world, spec):
    """Let "a" claim a job, and return the job before any other member has seen the claim."""
    job = world["a"].offer(spec, world.now)
    world["a"].decide(world.now)
    world.talk(*world.views["a"])
    world["a"].decide(world.now)
    assert job.claimed
    return job


def test_a_job_is_claimed_only_after_all_members_have_seen_the_offer():
    world = Ranked("abc")
    world.call(JobSpec("earlier"), "a")
    job = world["a"].offer(PLAIN, world.now)
    world.exchange(without="c")
    assert not job.claimed
    world.exchange()
    assert job.is_running


@pytest.mark.parametrize(("earlier_runner", "runner"), [(None, ""), ("a", "a"), ("b", "a")])
def test_only_the_first_claim_waits_for_members_without_the_job(earlier_runner, runner):
    world = Ranked("abc")
    if earlier_runner == "a":
        world["a"].release(world.call(PLAIN, "a"))
    else:
        world.pose("b", PRESENT, token=int(earlier_runner == "b"))
        claim(world, PLAIN)
    world.exchange(without="c")
    assert world.running() == runner


def test_a_claim_that_has_waited_for_another_gets_a_higher_token():
    world = Ranked("ab")
    job = claim(world, PLAIN)
    higher = job.token + 10**9
    world.pose("b", CLAIMING, higher)
    world.exchange()
    assert not job.is_running
    world.pose("b", 0)
    world.exchange()
    assert job.is_running
    assert job.token > higher


def with_stranger():
    """Return boards of which "a" and "b" know only "c"."""
    world = Ranked("abc")
    world.show("a", "ac")
    world.show("b", "bc")
    return world


def test_a_claim_waits_for_a_stranger_whose_claim_a_peer_reports():
    world = with_stranger()
    world.pose("b", CLAIMING, 1)
    job = world.call(PLAIN, "a")
    assert not job.is_running
    assert [peer.member.name for peer in world["a"].objectors()] == ["c"]
    world.pose("b", 0)
    world.exchange()
    assert job.is_running


def test_a_peer_that_reports_a_stranger_is_no_objector_while_no_claim_waits():
    world = with_stranger()
    world.call(PLAIN, "a")
    world.pose("b", CLAIMING, 1)
    world.exchange()
    assert world["a"].tables.peers["c"].receipt.rivals
    assert not world["a"].objectors()


def test_a_claim_waits_for_a_known_member_whose_claim_only_a_peer_reports():
    world = Ranked("abc")
    world.pose("c", PRESENT, token=1)
    job = claim(world, PLAIN)
    world.pose("b", CLAIMING, 2)
    world.talk("b", "c")
    world.exchange(without="b")
    assert not job.is_running
    assert not world["a"].objectors()


def test_a_reported_rival_that_responds_does_not_hold_up_other_jobs():
    world = Ranked("abc")
    world.pose("b", CLAIMING, 1)
    assert not world.call(PLAIN, "a").is_running
    assert world.call(JobSpec("other", is_once=True), "a").is_running


@pytest.mark.parametrize(("delay", "is_running"), [(0.9, True), (1.1, False)])
def test_a_leased_job_starts_only_on_recent_responses(delay, is_running):
    world = Ranked("abc")
    job = claim(world, LEASED)
    world.talk(*"abc")
    world.now += delay * (LEASE_HOLD - 1) * world["a"].lease
    world["a"].decide(world.now)
    assert job.is_running is is_running
    world.exchange()
    assert job.is_running


@pytest.mark.parametrize(("has_ended", "runner"), [(True, "b"), (False, "")])
def test_the_lease_of_a_process_that_has_ended_is_not_waited_for(has_ended, runner):
    world = Ranked("abc")
    for name in "ab":
        world.call(LEASED, name)
    world.fail("a", has_ended=has_ended)
    world.exchange()
    assert world.running() == runner


@pytest.mark.parametrize(("host", "runner"), [("a", "b"), ("elsewhere", "")])
def test_a_new_process_ends_the_lease_of_its_namesake_only_at_the_same_address(host, runner):
    world = Ranked("abc")
    for name in "ab":
        world.call(LEASED, name)
    world.add("a")
    world.members["a"] = attrs.evolve(world.members["a"], life=1, address=Address(host, 1))
    world.show_all("abc")
    world.exchange()
    assert world.running() == runner


def test_a_bare_engine_that_ranks_first_does_not_keep_a_singleton_from_starting():
    world = Ranked("abc")
    world.change("a", **BARE_ENGINE)
    job = world["b"].offer(PLAIN, world.now)
    world.exchange(without="a")
    assert job.is_running


def test_a_bare_engine_that_ranks_first_does_not_stop_a_running_singleton():
    world = Ranked("abc")
    world.show("b", "bc")
    world.show("c", "bc")
    job = world["b"].offer(PLAIN, world.now)
    world.exchange(without="a")
    world.change("a", **BARE_ENGINE)
    world.show("b", "abc")
    world.exchange(without="a")
    assert job.is_running
    assert not job.is_stopping


@pytest.mark.parametrize(
    ("spec", "owner_entry", "is_waiting"),
    [(PLAIN, None, True), (PLAIN, PRESENT, False), (PERIODIC, None, False), (ONCE, None, False)],
)
def test_only_a_singleton_waits_for_its_owner_to_make_a_call(spec, owner_entry, is_waiting):
    world = Ranked("ab")
    if owner_entry:
        world.pose("a", owner_entry)
    job = world.call(spec, "b")
    assert job.is_running is not is_waiting
    assert world["b"].decide(world.now) >= job.since + START_SECONDS
    world.now = job.since + START_SECONDS
    world.exchange()
    assert job.is_running


def test_a_singleton_that_another_member_has_run_does_not_wait_for_its_owner():
    world = Ranked("abc")
    world.pose("c", PRESENT, token=1)
    assert world.call(PLAIN, "b").is_running


def test_a_singleton_that_has_run_here_does_not_wait_for_a_new_owner():
    world = Ranked("ab")
    world.show("b", "b")
    job = world.call(PLAIN, "b")
    world.show("b", "ab")
    world["b"].release(job)
    world.exchange()
    assert job.is_running


@pytest.mark.parametrize(
    ("steps", "start"),
    [
        ((110, "call"), 110),
        (("call", 110), 110),
        ((110, 120, "call"), 120),
        ((110, "call", 120), 110),
        ((120, "call", 110), 110),
    ],
)
def test_a_join_postpones_the_first_claim_unless_a_job_is_already_waiting(steps, start):
    board = Boards("a").boards["a"]
    for step in steps:
        board.offer(PLAIN, START + 100) if step == "call" else board.expect(START + step)
    assert (board.decide(START + 100), len(board.running)) == (START + start, 0)
    assert (board.decide(START + start), len(board.running)) == (math.inf, 1)


@pytest.mark.parametrize("is_settled", [True, False])
def test_only_a_settled_peer_ends_the_wait_for_more_members(is_settled):
    world = Boards("a", "b")
    board = world.boards["a"]
    board.expect(world.now + 1)
    world.show("a", "ab")
    job = board.offer(PLAIN, world.now)
    for _ in range(8):
        board.decide(world.now)
        for source, target in ("ab", "ba"):
            world.deliver(world.message(source, target, is_settled=is_settled))
    assert job.is_running is is_settled


def test_a_member_of_an_established_cluster_does_not_wait_for_more_members():
    world = Ranked("ab")
    world["a"].expect(world.now + 60)
    assert world["a"].settled_at < world.now


def polled(world, name):
    """Return the members that a board polls if nothing happens for a while."""
    world[name].decide(world.now + POLL_SECONDS)
    return "".join(peer.member.name for peer in world[name].stalls.polled)


WAITS = {
    "for an offer": (PLAIN, "a", OFFERING, 0, "a"),
    "for a claim": (PLAIN, "c", CLAIMING, 0, "c"),
    "for a handover": (PLAIN, "c", RUNNING, 0, "c"),
    "for a once-only run": (ONCE, "a", RUNNING, 0, "a"),
    "for a period that is due": (PERIODIC, "a", RUNNING, 1, "a"),
    "for a later period": (PERIODIC, "a", RUNNING, 10**9, ""),
    "for a schedule to start": (PERIODIC, "a", RUNNING, 0, ""),
    "behind a singleton that was periodic": (PLAIN, "a", RUNNING, 1, ""),
    "behind a singleton that has returned": (PLAIN, "a", OFFERING | DONE, 0, ""),
}


@pytest.mark.parametrize(("spec", "other", "flags", "due", "expected"), WAITS.values(), ids=WAITS)
def test_a_standby_polls_a_member_only_if_that_has_to_act(spec, other, flags, due, expected):
    world = Ranked("abc")
    world["b"].tables.learn(NAME, JobRecord(mark=Mark(serial=1, due=due)))
    world.pose(other, flags, token=1)
    world.talk(*"abc")
    world.call(spec, "b")
    assert polled(world, "b") == expected


def test_a_member_whose_call_has_returned_polls_nobody():
    world = Ranked("ab")
    world.pose("a", CLAIMING, 1)
    world["b"].withdraw(world.call(PLAIN, "b"), is_done=True)
    world.exchange()
    assert polled(world, "b") == ""
