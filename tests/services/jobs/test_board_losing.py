"""A runner that loses its job, because its lease ends or it needs relays."""

from tests.services.jobs.ranked import LEASED, NAME, PLAIN, Ranked
from trio_gossip.services._jobs.record import JobRecord


def test_a_runner_whose_lease_has_ended_gets_no_token_above_its_successors():
    world = Ranked("abc")
    job = world.call(LEASED, "a")
    successors_token = job.token + 1
    world.now += 2 * world["a"].lease
    world["a"].tables.learn(NAME, JobRecord(successors_token))
    world["a"].decide(world.now)
    assert job.is_revoked
    assert job.use_token() < successors_token


def test_a_job_returns_to_a_member_only_when_that_needs_no_relays_any_more():
    world = Ranked("ab")
    first, second = world.call(PLAIN, "a"), world.call(PLAIN, "b")
    link = world["a"].tables.peers["b"].link
    link.is_relayed = True
    world.exchange()
    world["a"].release(first)
    world.exchange()
    assert world.running() == "b"
    assert not second.is_stopping

    link.is_relayed = False
    world.exchange()
    assert second.is_stopping
