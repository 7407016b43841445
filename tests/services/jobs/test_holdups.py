"""A job that waits for a silent member is reported after the patience, and no other job is."""

import math
from unittest.mock import Mock

from tests.services.jobs.boards import Boards
from trio_gossip.services._jobs.holdups import Holdups
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.once import OnceDuty
from trio_gossip.services._jobs.record import JobRecord

PATIENCE = 16
ONCE = JobSpec("job", is_once=True)


class Watched:
    """One of several boards, with its reports."""

    def __init__(self, boards, name):
        self.boards = boards
        self.board = boards.boards[name]
        self.reports = []
        self.holdups = Holdups(self.board, PATIENCE, lambda *report: self.reports.append(report))

    def wait(self, seconds, silent=None):
        """Let the board decide every second, while at most one peer owes it a response."""
        for name, peer in self.board.tables.peers.items():
            peer.link.asked_at = self.boards.now if name == silent else math.inf
        for _ in range(seconds):
            self.boards.now += 1
            self.board.decide(self.boards.now)
            self.holdups.check(self.boards.now)


def claimant():
    """Return the board of "a", whose offer only "c" and "d" have acknowledged."""
    boards = Boards("a", "b", "c", "d")
    boards.offer(ONCE, "a", kind=OnceDuty)
    boards.exchange(without=["b"])
    return Watched(boards, "a")


def test_a_claim_names_the_silent_member_after_the_patience():
    a = claimant()
    a.wait(PATIENCE, silent="b")
    assert a.reports == []
    a.wait(1, silent="b")
    assert a.reports == [(["job"], "b to respond")]


def test_a_silent_member_that_the_job_does_not_need_is_not_named():
    a = claimant()
    a.wait(2 * PATIENCE, silent="c")
    assert a.reports == []


def test_the_search_ranks_a_job_once_however_many_members_are_silent(monkeypatch):
    a = claimant()
    for peer in a.board.tables.peers.values():
        peer.link.asked_at = a.boards.now
    a.board.set_readiness(is_ready=False)  # so the job waits for none of them
    a.board.decide(a.boards.now)
    monkeypatch.setattr(a.board.rivals, "ahead", ahead := Mock(wraps=a.board.rivals.ahead))
    a.holdups.check(a.boards.now + PATIENCE)
    assert ahead.call_count == 1


def test_a_wait_goes_on_although_the_member_responds_now_and_then():
    a = claimant()
    a.wait(2, silent="b")
    a.wait(PATIENCE)
    a.wait(1, silent="b")
    assert len(a.reports) == 1


def test_a_wait_begins_anew_when_any_member_has_started_the_job():
    a = claimant()
    a.wait(PATIENCE, silent="b")
    a.board.tables.learn(ONCE.name, JobRecord(token=1))
    a.wait(PATIENCE, silent="b")
    assert a.reports == []


def test_a_member_that_has_become_unready_waits_for_nobody():
    a = claimant()
    a.board.set_readiness(is_ready=False)
    a.wait(2 * PATIENCE, silent="b")
    assert a.reports == []


def test_a_job_without_a_call_is_forgotten():
    a = claimant()
    a.wait(2, silent="b")
    a.boards.duties["a"].close()
    a.wait(2, silent="b")
    assert not a.holdups._waits


def test_a_claim_names_the_member_that_knows_of_an_unknown_rival():
    boards = Boards("a", "b", "c")
    boards.show("a", "ac")
    boards.show("b", "bc")
    boards.offer(ONCE, "a", "b", kind=OnceDuty)
    boards.exchange()
    waiting = next(name for name, board in boards.boards.items() if board.contested)
    member = Watched(boards, waiting)
    member.wait(PATIENCE + 1)
    assert member.reports == [(["job"], "a member that c lists and this one does not")]


def test_a_runner_is_held_up_only_while_its_record_lacks_an_acknowledgement():
    a = claimant()
    a.boards.exchange()
    a.wait(2 * PATIENCE, silent="b")
    assert a.reports == []
    a.boards.duties["a"].advance(a.boards.now)
    a.wait(PATIENCE + 1, silent="b")
    assert a.reports == [(["job"], "b to respond")]


def standby(spec):
    """Return a board that waits behind a runner, and that runner's name."""
    boards = Boards("a", "b", "c", "d")
    for board in boards.boards.values():
        board.offer(spec, boards.now)
    boards.exchange()
    ((runner, _),) = boards.runners("job")
    return Watched(boards, min(boards.boards.keys() - {runner})), runner


def test_a_once_only_call_waits_for_its_silent_runner():
    member, runner = standby(ONCE)
    member.wait(PATIENCE + 3, silent=runner)
    assert member.reports[0] == (["job"], f"{runner} to respond")


def test_two_short_silences_of_a_runner_do_not_add_up():
    member, runner = standby(ONCE)
    member.wait(5, silent=runner)
    member.wait(PATIENCE)
    member.wait(5, silent=runner)
    assert member.reports == []


def test_the_standby_of_a_running_singleton_waits_for_nobody():
    member, runner = standby(JobSpec("job"))
    member.wait(2 * PATIENCE, silent=runner)
    assert member.reports == []
