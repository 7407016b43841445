"""Work and memory that the board saves, which matter with many jobs or many members."""

from unittest import mock

import pytest

from tests.services.jobs.ranked import LEASED, PLAIN, SUSPECT, TAGGED, WORKER, Ranked
from trio_gossip.services._jobs.board import START_SECONDS
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.tables import Peer, PeerTable, Receipt


def spy(target, method):
    return mock.patch.object(target, method, wraps=getattr(target, method))


def unreadable(part, field):
    """Fail the test if a field of any peer is read."""
    return mock.patch.object(part, field, property(lambda _: pytest.fail(f"{field} was read")))


def evaluated(board, now):
    """Return the jobs that the board's next decision evaluates."""
    with spy(board, "_decide") as decide:
        board.decide(now)
    return [call.args[0] for call in decide.call_args_list]


def test_an_idle_board_looks_at_no_acknowledgement_and_no_timer():
    world = Ranked("abc")
    world.call(LEASED, "a")
    with unreadable(Receipt, "seen"), mock.patch.object(world["a"], "_timers") as timers:
        world["a"].decide(world.now)
    assert not timers.mock_calls


def test_peers_are_not_indexed_unless_one_reports_a_rival():
    world = Ranked("abc")
    board = world["a"]
    job = board.offer(LEASED, world.now)
    for _ in range(2):
        board.decide(world.now)
        world.talk(*"abc")
    with unreadable(Peer, "id"):
        board.decide(world.now + board.lease)
        assert job in board.contested
        assert not board.objectors()


def test_a_timer_reevaluates_only_its_own_job():
    world = Ranked("ab")
    world.change("a", **WORKER)
    world.change("b", **WORKER)
    board = world["b"]
    first, second = board.offer(PLAIN, world.now), board.offer(TAGGED, world.now + 1)
    world.exchange()
    assert evaluated(board, first.since + START_SECONDS) == [first]
    assert board.decide(first.since + START_SECONDS) == second.since + START_SECONDS


@pytest.mark.parametrize(("changes", "is_recounted"), [(SUSPECT, True), (WORKER, False)])
def test_a_changed_member_reevaluates_only_leased_jobs_whose_votes_change(changes, is_recounted):
    world = Ranked("abc")
    world.call(LEASED, "a")
    standby = world.call(LEASED, "b")
    world.call(JobSpec("other", is_once=True), "b")
    world.change("c", **changes)
    assert evaluated(world["b"], world.now) == [standby] * is_recounted


def test_a_job_without_a_lease_counts_no_voters():
    world = Ranked("ab")
    with spy(world["a"].peer_counts, "alive") as alive:
        assert world.call(PLAIN, "a").is_running
    assert not alive.called


def test_an_old_offer_does_not_search_the_members_for_the_owner():
    world = Ranked("ab")
    job = world["b"].offer(PLAIN, world.now - START_SECONDS)
    with spy(world["b"].rivals, "may_be_outbid") as search:
        world.exchange()
    assert job.is_running
    assert not search.called


def test_a_removed_member_is_not_remembered_after_its_lease():
    world = Ranked("abc")
    world.call(LEASED, "a")
    board, job = world["b"], world.call(LEASED, "b")
    world.fail("a")
    board.pass_on(job)
    world.exchange()
    world.now += 2 * board.lease
    world.exchange()
    assert job.is_running
    assert not board._awaiting


def test_a_message_that_acknowledges_nothing_new_reevaluates_no_job():
    world = Ranked("ab")
    board = world["a"]
    job = board.offer(PLAIN, world.now)
    board.decide(world.now)
    world.deliver(world.message("b", "a"))
    assert evaluated(board, world.now) == []
    world.talk(*"ab")
    assert evaluated(board, world.now) == [job]


def test_a_limited_decision_leaves_standbys_to_the_next_but_no_runner():
    world = Ranked("ab")
    board = world["a"]
    runner = world.call(PLAIN, "a")
    standbys = [board.offer(JobSpec(key), world.now) for key in "xyz"]
    board.set_readiness(is_open=False)
    with spy(board, "_decide") as decide:
        assert board.decide(world.now, 2) == world.now
        assert runner.is_stopping
        assert board.decide(world.now, 2) > world.now
    assert [call.args[0] for call in decide.call_args_list] == [*standbys[:2], runner, standbys[2]]


def test_a_message_looks_only_at_the_claims_that_have_a_rival():
    world = Ranked("abc")
    world.call(PLAIN, "a")
    with unreadable(PeerTable, "claims"):
        world.message("b", "a")
