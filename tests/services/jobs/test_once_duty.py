"""The attempts, pauses and limits of a call of ``run_once``."""

import math

import pytest

from tests.services.jobs.duties import Caller
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.once import OnceDuty
from trio_gossip.services._jobs.record import Result, RunOutcome, Start


def call(**options):
    return Caller(OnceDuty, JobSpec("job", is_once=True, **options))


def second_call(world, **options):
    return OnceDuty(world.board, JobSpec("job", is_once=True, **options), world.observer, world.now)


def fail_and_offer_again(world):
    world.run(world.wall, RunOutcome.RAISED)
    world.advance()
    world.advance(world.wall + 10)
    world.resume()


def test_the_function_is_due_only_once_its_attempt_is_acknowledged():
    world = call()
    for _ in range(2):
        assert world.advance() == math.inf
    assert not world.duty.is_due
    assert world.step()


def test_a_call_returns_only_once_its_success_is_acknowledged():
    world = call()
    world.run(101, RunOutcome.SUCCEEDED)
    world.advance()
    assert not world.duty.is_over
    world.step()
    assert world.duty.is_over


def test_a_waiting_call_returns_although_the_finished_runner_never_releases_the_job():
    world = call()
    world.offer(world.duty.spec, "agent", kind=OnceDuty)
    world.run(101, RunOutcome.SUCCEEDED)
    world.exchange(2)
    waiting = world.duties["agent"]
    waiting.advance(world.now)
    assert waiting.is_over


def test_a_revoked_runner_does_not_wait_for_the_acknowledgement_of_its_attempt():
    world = call()
    world.advance()
    world.revoke()
    world.advance()
    assert world.duty.job.is_busy is False
    assert world.duty.is_due is False


def test_a_second_call_gives_up_while_the_first_awaits_an_acknowledgement():
    world = call()
    second = second_call(world, attempts=1)
    world.advance()
    world.hear(given_up=world.board.next_serial())
    second.advance(world.now)
    assert second.has_failed


def test_a_handover_before_any_attempt_publishes_no_result():
    world = call()
    world.hand_over()
    world.exchange(2)
    world.advance()
    assert world.board.tables.unsent() == [0]


def test_a_success_after_the_last_attempt_has_timed_out_still_counts():
    world = call(attempts=1, timeout=5)
    world.run(101)
    world.hear(is_done=True)
    world.wall = 106
    world.duty.time_out(world.now)
    assert not world.duty.check_limits(world.now)


@pytest.mark.parametrize("limits", [{}, {"attempts": 9}, {"timeout": 99}], ids=str)
def test_only_the_calls_with_limits_end_when_another_gives_up(limits):
    world = call(**limits)
    world.advance()
    world.hear(given_up=world.board.next_serial())
    assert world.duty.check_limits(world.now) == bool(limits)


def test_a_call_that_gave_up_in_an_earlier_deploy_does_not_end_a_new_one():
    world = call(attempts=1)
    world.hear(given_up=5, result=Result(4, 1, RunOutcome.RAISED, failures=7))
    assert world.step()


def test_a_call_gives_up_after_its_attempts_and_tells_the_others():
    world = call(attempts=2)
    fail_and_offer_again(world)
    assert not world.duty.has_failed
    world.run(world.wall, RunOutcome.RAISED)
    world.advance()
    assert world.duty.has_failed
    assert world.record.given_up


@pytest.mark.parametrize("attempts", [1, 2])
def test_a_call_that_has_seen_no_earlier_result_counts_only_the_latest_failure(attempts):
    world = call(attempts=attempts)
    world.hear(result=Result(world.board.next_serial(), 1, RunOutcome.RAISED, failures=7))
    assert world.duty.check_limits(world.now) == (attempts == 1)


@pytest.mark.parametrize("attempts", [None, 3])
def test_a_timeout_ends_quick_failures_unless_attempts_are_given(attempts):
    world = call(timeout=5, attempts=attempts)
    fail_and_offer_again(world)
    assert world.duty.has_failed == (attempts is None)


def test_a_timeout_that_falls_into_a_pause_is_checked_on_time():
    world = call(timeout=0.5)
    world.run(101, RunOutcome.RAISED)
    assert world.advance(101.1) == pytest.approx(0.4)


def test_a_timeout_ends_the_wait_for_a_member_with_the_tag():
    world = call(timeout=5, tag="role=worker")
    assert world.advance(101) == 4
    world.advance(105)
    assert world.duty.has_failed
    assert "role=worker" in world.duty.obstacle


def test_a_call_without_a_timeout_waits_for_a_member_with_the_tag():
    world = call(attempts=1, tag="role=worker")
    assert world.advance(1000) == math.inf
    assert not world.duty.is_over


@pytest.mark.parametrize("outcome", [RunOutcome.RAISED, RunOutcome.TIMED_OUT])
def test_the_runner_keeps_a_failed_job_for_a_pause_and_then_passes_it_on(outcome):
    world = call()
    job = world.duty.job
    world.run(101, outcome)
    assert world.advance() == pytest.approx(1)
    assert job.is_busy is True
    assert job.is_stopping is False
    world.advance(world.wall + 1)
    assert job.is_busy is False
    assert job.is_stopping is True


def test_a_pause_delays_no_handover():
    world = call()
    world.run(101, RunOutcome.RAISED)
    world.hand_over()
    world.advance()
    assert not world.duty.job.is_busy


def test_an_interrupted_attempt_is_no_failure_and_is_repeated_without_a_pause():
    world = call()
    world.run(101, RunOutcome.INTERRUPTED)
    assert world.step()
    assert world.record.result.failures == 0


def test_an_attempt_whose_member_was_lost_counts_as_a_failure():
    world = call()
    world.hear(start=Start(5, 1))
    world.run(101)
    assert world.record.result.failures == 1
    world.observer.attempting.assert_called_once_with("job", follows_lost_run=True)


def test_a_further_call_does_not_take_back_a_job_that_was_passed_on():
    world = call()
    world.offer(world.duty.spec, "agent", kind=OnceDuty)
    world.run(101, RunOutcome.RAISED)
    world.advance(110)
    second_call(world)
    world.board.release(world.duty.job)
    world.exchange()
    assert [name for name, _ in world.runners("job")] == ["agent"]
