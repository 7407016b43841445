"""The peer for which a job waits, when several have yet to acknowledge its offer or claim."""

from unittest import mock

import pytest

from tests.services.jobs.ranked import PLAIN, Ranked
from trio_gossip.services._jobs.wire import PRESENT

PEERS = "bcdef"


@pytest.mark.parametrize("have_job", [False, True])
def test_responses_in_the_order_of_the_requests_cost_a_job_one_evaluation(have_job):
    world = Ranked("a" + PEERS)
    board = world["a"]
    if have_job:
        for name in PEERS:
            world.pose(name, PRESENT)
            world.talk("a", name)
    job = board.offer(PLAIN, world.now - 60)
    board.decide(world.now)
    with mock.patch.object(board.rivals, "ahead", wraps=board.rivals.ahead) as ranking:
        for name in 2 * PEERS:  # each acknowledges the offer, and then the claim
            world.talk("a", name)
            board.decide(world.now)
    assert job.is_running
    assert ranking.call_count == 2
