"""Whose responses count for a lease, and for the acknowledgement of a record."""

import math

import pytest

from tests.services.jobs.ranked import BARE_ENGINE, LEASED, NEWS, ONCE, PERIODIC, SUSPECT, Ranked
from trio_gossip.services._jobs.peer_counts import SILENT_SECONDS


def isolate(world):
    members = list(world.members.values())
    world["a"].set_members(members, lambda _: False, world.now, is_isolated=True)


def write_unheard(world, spec):
    """Return a job of "a" whose record no peer has received."""
    job = world.call(spec, "a")
    world["a"].write(job, NEWS, is_awaited=True)
    return job


def is_acknowledged(world, job):
    return world["a"].peer_counts.acknowledged([job], world.now) == [job]


def test_an_isolated_member_counts_no_vote_but_its_own():
    world = Ranked("abc")
    assert world["a"].peer_counts.alive(LEASED) == 3
    isolate(world)
    assert world["a"].peer_counts.alive(LEASED) == 1


@pytest.mark.parametrize(("changes", "votes"), [(BARE_ENGINE, 1), ({}, 2)], ids=["bare", "member"])
def test_a_bare_engine_has_no_vote_and_a_member_votes_only_by_responding(changes, votes):
    world = Ranked("ab")
    world.change("b", **changes)
    job = world["a"].offer(LEASED, world.now)
    assert world["a"].peer_counts.alive(LEASED) == votes
    assert world["a"].peer_counts.lease_start(job, world["a"].tables.head + 1) == -math.inf


def test_a_suspect_holds_up_a_record_only_until_it_has_been_silent_for_a_while():
    world = Ranked("abc")
    job = write_unheard(world, ONCE)
    world.change("c", **SUSPECT)
    world["a"].tables.peers["c"].link.asked_at = world.now
    world.talk("a", "b")
    assert not is_acknowledged(world, job)
    world.now += SILENT_SECONDS
    assert is_acknowledged(world, job)


@pytest.mark.parametrize("spec", [ONCE, PERIODIC], ids=["once", "periodic"])
def test_a_job_that_no_other_member_has_goes_on_in_isolation_only_if_it_is_periodic(spec):
    world = Ranked("abc")
    job = write_unheard(world, spec)
    for peer in world["a"].tables.peers.values():
        peer.link.asked_at = world.now
    world.now += SILENT_SECONDS
    assert not is_acknowledged(world, job)
    isolate(world)
    assert is_acknowledged(world, job) == (spec is PERIODIC)


def test_an_isolated_member_does_not_run_a_period_that_another_may_run():
    world = Ranked("ab")
    world.call(PERIODIC, "a")
    world.call(PERIODIC, "b")
    (job,) = world["a"].running
    world["a"].write(job, NEWS, is_awaited=True)
    world["a"].tables.peers["b"].link.asked_at = world.now
    world.now += SILENT_SECONDS
    isolate(world)
    assert not is_acknowledged(world, job)
