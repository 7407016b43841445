"""When a runner has to stop, and when it may act on a record."""

import math

import pytest

from tests.services.jobs.ranked import (
    LEASED,
    NAME,
    NEWS,
    OFFERING,
    ONCE,
    PERIODIC,
    PLAIN,
    SUSPECT,
    TAGGED,
    WORKER,
    Ranked,
)
from trio_gossip.services._jobs.job import JobPhase, Offer
from trio_gossip.services._jobs.peer_counts import MUTE_SECONDS
from trio_gossip.services._jobs.wire import PRESENT


def after_partition(spec, order):
    """Return two boards that meet after each has started the job alone, and their jobs."""
    world = Ranked("ab")
    for name in "ab":
        world.show(name, name)
    jobs = {name: world.call(spec, name) for name in order}
    world.show_all("ab")
    world.exchange()
    assert world.running() == "ab"
    return world, jobs["a"], jobs["b"]


@pytest.mark.parametrize("spec", [ONCE, PERIODIC], ids=["once", "periodic"])
def test_a_record_is_not_confirmed_while_a_second_runner_may_be_at_work(spec):
    world, winner, loser = after_partition(spec, "ba")
    world["a"].write(winner, NEWS, is_awaited=True)
    world.exchange()
    assert world["b"].records[NAME].start == NEWS.start
    assert winner.recorded
    world["b"].release(loser)
    world.exchange()
    assert not winner.recorded


def test_a_record_of_a_leased_job_is_not_confirmed_without_a_majority():
    world = Ranked("abc")
    job = world.call(LEASED, "a")
    world.fail("b")
    world.change("c", **SUSPECT)
    world["a"].write(job, NEWS, is_awaited=True)
    world.exchange()
    assert job.is_revoked
    assert job.recorded


@pytest.mark.parametrize("is_awaited", [True, False])
def test_a_record_is_awaited_only_on_request(is_awaited):
    world = Ranked("ab")
    job = world.call(PLAIN, "a")
    world.notified.clear()
    world["a"].write(job, NEWS, is_awaited=is_awaited)
    assert bool(job.recorded) is is_awaited
    world.exchange()
    assert (job in world.notified) is is_awaited


@pytest.mark.parametrize("order", ["ab", "ba"])
def test_the_lower_ranked_of_two_runners_is_revoked_whichever_token_is_higher(order):
    _, winner, loser = after_partition(PLAIN, order)
    assert (winner.phase, loser.phase) == (JobPhase.RUNNER, JobPhase.REVOKED)


def test_a_runner_takes_a_higher_token_only_after_the_second_runner_has_stopped():
    world, winner, loser = after_partition(PLAIN, "ab")
    assert winner.token < loser.token
    world["b"].release(loser)
    world.exchange()
    assert winner.token > loser.token


def test_a_runner_hands_over_to_a_higher_ranked_claimant():
    world = Ranked("ab")
    job = world.call(PERIODIC, "b")
    world.call(PERIODIC, "a")
    assert (job.phase, world.running()) == (JobPhase.STOPPING, "b")
    world["b"].release(job)
    world.exchange()
    assert world.running() == "a"


EVENTS = {
    "not ready": (lambda world, _: world["a"].set_readiness(is_ready=False), JobPhase.RUNNER),
    "one suspect": (lambda world, _: world.change("b", **SUSPECT), JobPhase.RUNNER),
    "withdrawn": (lambda world, job: world["a"].withdraw(job), JobPhase.STOPPING),
    "closed": (lambda world, _: world["a"].set_readiness(is_open=False), JobPhase.STOPPING),
    "blocked": (lambda world, _: world["a"].set_blocked(NAME, is_blocked=True), JobPhase.STOPPING),
    "hung": (lambda world, _: world["a"].set_readiness(is_healthy=False), JobPhase.REVOKED),
    "no member": (lambda world, _: world.show("a", "bc"), JobPhase.REVOKED),
    "two suspects": (lambda world, _: [world.change(n, **SUSPECT) for n in "bc"], JobPhase.REVOKED),
}


@pytest.mark.parametrize(("event", "phase"), EVENTS.values(), ids=EVENTS)
def test_an_event_leaves_a_runner_alone_or_stops_it_or_revokes_it(event, phase):
    world = Ranked("abc")
    job = world.call(LEASED, "a")
    event(world, job)
    world["a"].decide(world.now)
    assert job.phase is phase


def test_a_revoked_runner_does_not_ask_to_be_woken_for_its_lease():
    world = Ranked("abc")
    job = world.call(LEASED, "a")
    assert world["a"].decide(world.now + world["a"].lease) == math.inf
    assert job.is_revoked


def test_a_job_runs_only_while_its_member_has_the_tag():
    world = Ranked("a")
    job = world.call(TAGGED, "a")
    assert job.phase is JobPhase.STANDBY
    for changes, phase in ((WORKER, JobPhase.RUNNER), ({"meta": b""}, JobPhase.STOPPING)):
        world.change("a", **changes)
        world.exchange()
        assert job.phase is phase


@pytest.mark.parametrize(("is_working", "runners"), [(True, "a"), (False, "ab")])
def test_a_hung_runner_loses_its_claim_unless_its_function_is_at_work(is_working, runners):
    world = Ranked("ab")
    job = world.call(PLAIN, "a")
    world.call(PLAIN, "b")
    world["a"].insist(job, is_working=is_working)
    world["a"].set_readiness(is_healthy=False)
    world.exchange()
    assert (world.running(), job.is_revoked) == (runners, not is_working)


@pytest.mark.parametrize(
    ("is_awaited", "flags", "is_revoked"),
    [(True, PRESENT, True), (False, PRESENT, False), (True, 0, False)],
)
def test_a_runner_without_responses_is_revoked_only_if_it_holds_up_a_shared_job(
    is_awaited, flags, is_revoked
):
    world = Ranked("ab")
    world.pose("b", flags)
    job = world.call(PERIODIC, "a")
    world["a"].write(job, NEWS, is_awaited=is_awaited)
    world["a"].tables.peers["b"].link.asked_at = world.now
    world["a"].decide(world.now + MUTE_SECONDS)
    assert job.is_revoked is is_revoked


@pytest.mark.parametrize(
    ("flags", "phase"), [(OFFERING, JobPhase.STOPPING), (PRESENT, JobPhase.RUNNER)]
)
def test_a_runner_behind_relays_passes_the_job_on_if_another_member_offers_it(flags, phase):
    world = Ranked("ab")
    world.pose("b", flags)
    job = world.call(PLAIN, "a")
    world["a"].tables.peers["b"].link.is_relayed = True
    world.exchange()
    assert job.phase is phase


def test_a_runner_behind_relays_does_not_pass_on_a_job_that_has_returned():
    world = Ranked("ab")
    job = world.call(PLAIN, "a")
    world.call(PLAIN, "b")
    world["a"].withdraw(job, is_done=True)
    world["a"].tables.peers["b"].link.is_relayed = True
    world.exchange()
    world["a"].release(job)
    world.exchange()
    assert (job.offer, world.running()) == (Offer.DONE, "")


def test_members_on_which_a_job_fails_take_turns():
    world = Ranked("ab")
    jobs = {name: world.call(ONCE, name) for name in "ab"}
    for name in "ababa":
        assert world.running() == name
        world[name].pass_on(jobs[name])
        world[name].release(jobs[name])
        world.exchange()


def test_an_offer_that_arrives_while_a_failed_runner_stops_goes_first():
    world = Ranked("ab")
    job = world.call(ONCE, "a")
    world["a"].pass_on(job)
    world.exchange()
    world.call(ONCE, "b")
    world["a"].release(job)
    world.exchange()
    assert world.running() == "b"


def test_a_job_that_is_left_to_its_owner_runs_again_when_the_owner_is_gone():
    world = Ranked("ab")
    job = world.call(PERIODIC, "b")
    world["b"].pass_on(job, to_owner=True)
    world["b"].release(job)
    world.exchange()
    assert world.running() == ""
    world.remove("a")
    world.exchange()
    assert world.running() == "b"
