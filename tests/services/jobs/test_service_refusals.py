"""The jobs service warns of a peer only if it keeps refusing this member as not admitted."""

import math

import pytest

from tests.services.jobs.ranked import CLAIMING, OFFERING
from tests.services.jobs.served import DATAGRAM, STREAM, Served
from trio_gossip import PeerUnreachableError
from trio_gossip._model.failures import RefusalReason
from trio_gossip._model.refusals import refusal_error
from trio_gossip.services._jobs.service import REFUSED_SECONDS

NOT_ADMITTED = refusal_error("b refused", RefusalReason.NOT_ADMITTED, "")
BUSY = refusal_error("b refused", RefusalReason.BUSY, "")
MOST_OF_THE_TIME = 0.75 * REFUSED_SECONDS


@pytest.fixture
def world():
    world = Served("ab")
    world.pose("a", OFFERING)
    return world


def fail_streams(world, error, seconds):
    """End each stream to "b" with an error, and lose all datagrams."""
    world.routes["b"] = set()
    for _ in range(int(seconds)):
        for request in world.run_for(1):
            if request.route == STREAM:
                request.answered(error)


@pytest.mark.parametrize(("error", "warns"), [(NOT_ADMITTED, True), (BUSY, False)])
def test_only_a_refusal_as_not_admitted_is_reported(world, error, warns):
    fail_streams(world, error, 2 * MOST_OF_THE_TIME)
    assert bool(world.host.remarks) == warns


def test_a_member_that_asks_only_to_count_the_hosts_does_not_warn_of_jobs():
    world = Served("ab")
    world.boards["a"].stalls.polled[world.boards["a"].tables.peers["b"]] = None
    world.service.call(None, 0)
    fail_streams(world, NOT_ADMITTED, 2 * MOST_OF_THE_TIME)
    assert world.boards["a"].tables.peers["b"].link.asked_at < math.inf
    assert not world.host.remarks


def test_another_error_between_refusals_restarts_the_wait(world):
    fail_streams(world, NOT_ADMITTED, MOST_OF_THE_TIME)
    fail_streams(world, PeerUnreachableError("b: timed out"), 5)
    fail_streams(world, NOT_ADMITTED, MOST_OF_THE_TIME)
    assert not world.host.remarks


def test_a_response_by_datagram_between_refusals_restarts_the_wait(world):
    fail_streams(world, NOT_ADMITTED, MOST_OF_THE_TIME)
    world.routes["b"] = {DATAGRAM}
    for request in world.run_for(5):
        if request.route == STREAM:
            request.answered(NOT_ADMITTED)
    world.pose("a", CLAIMING)
    fail_streams(world, NOT_ADMITTED, MOST_OF_THE_TIME)
    assert not world.host.remarks
