"""Which of several members has priority for a job."""

import pytest

from tests.services.jobs.ranked import CLAIMING, KEY, OFFERING, PLAIN, RUNNING, Ranked
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.wire import DONE, FINAL, LEASED, PRESENT, STICKY


@pytest.mark.parametrize(
    ("other", "flags", "is_ahead"),
    [
        ("a", OFFERING, True),
        ("a", PRESENT, False),
        ("c", OFFERING, False),
        ("c", OFFERING | DONE | FINAL, True),
        ("c", RUNNING | STICKY, True),
    ],
)
def test_a_higher_offer_a_final_return_and_a_sticky_runner_keep_a_member_from_claiming(
    other, flags, is_ahead
):
    world = Ranked("abc")
    world.pose(other, flags, token=1)
    world.exchange()
    assert bool(world.call(PLAIN, "b").claimed) != is_ahead


def test_a_successor_claims_a_job_while_the_lease_of_a_removed_member_runs_out():
    world = Ranked("ab")
    world.pose("a", CLAIMING | LEASED, token=1)
    world.exchange()
    job = world.call(PLAIN, "b")
    world.fail("a")
    world.exchange()
    assert job.claimed
    assert not job.is_running


@pytest.mark.parametrize(
    ("other", "flags", "lead", "is_revoked"),
    [
        pytest.param("c", STICKY, 1, True, id="a newer runner wins"),
        pytest.param("a", STICKY, -1, False, id="an older runner loses"),
        pytest.param("a", STICKY, 0, True, id="equal tokens, higher rank"),
        pytest.param("c", STICKY, 0, False, id="equal tokens, lower rank"),
        pytest.param("a", 0, -1, True, id="a runner that is not sticky goes by rank"),
    ],
)
def test_exactly_one_of_two_runners_keeps_a_sticky_job(other, flags, lead, is_revoked):
    world = Ranked("abc")
    world.pose("a", PRESENT)
    job = world.call(JobSpec(KEY, is_sticky=True), "b")
    assert job.is_running
    world.pose(other, RUNNING | flags, job.token + lead)
    world.exchange()
    assert job.is_revoked == is_revoked
