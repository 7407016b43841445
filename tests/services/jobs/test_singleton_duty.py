"""What a call of ``run_while_owner`` leaves behind."""

import math

from tests.services.jobs.duties import Caller
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.record import RunOutcome
from trio_gossip.services._jobs.singleton import SingletonDuty
from trio_gossip.services._jobs.wire import DONE


def test_a_singleton_without_failures_needs_no_check_after_its_start_is_published():
    world = Caller(SingletonDuty, JobSpec("job"))
    world.run(101)
    world.wall = 102
    assert world.duty.watch(world.now) == math.inf


def test_a_new_call_of_a_singleton_that_has_returned_is_not_shown_as_done():
    world = Caller(SingletonDuty, JobSpec("job"))
    world.run(101, RunOutcome.SUCCEEDED)
    world.duty.close()
    world.offer(world.duty.spec, "a", kind=SingletonDuty)
    world.exchange(2)
    (row,) = world.boards["agent"].tables.by_job[world.duty.job.name].values()
    assert not row.flags & DONE
