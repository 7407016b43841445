"""The job board in isolation, with lost, duplicated, reordered and truncated messages."""

import random
from unittest.mock import Mock

import attrs
import pytest

from tests.clocks import START
from tests.services.jobs.boards import Boards
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.members import MemberState
from trio_gossip._model.tags import pack_tags
from trio_gossip.services._jobs import board as board_module
from trio_gossip.services._jobs.election import LEASE_HOLD
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.listener import BoardListener
from trio_gossip.services._jobs.record import JobRecord, RunOutcome
from trio_gossip.services._jobs.schedule import Every
from trio_gossip.services._jobs.wire import OFFERS, PRESENT, Row

SPECS = [
    JobSpec("plain"),
    JobSpec("sticky", is_sticky=True),
    JobSpec("periodic", schedule=Every(10**6)),
]
LEASED = JobSpec("leased", majority_of=3)


class History(Boards):
    """A random history of joins through "seed", offers, withdrawals and leaves, all seen late."""

    def __init__(self, seed):
        super().__init__("seed", "a", "b")
        self.rng = random.Random(seed)
        self.in_flight, self.periods, self.tokens = [], [], {}
        self.leaving = set()

    def step(self):
        self.now += 0.01
        name = self.rng.choice(list(self.boards))
        steps = [self.send, self.arrive, self.act, self.call, self.learn, self.join_or_leave]
        self.rng.choices(steps, [40, 45, 20, 2, 3, 0.3])[0](name, self.boards[name])

    def send(self, name, board):
        if board.tables.peers:
            target = self.rng.choice(list(board.tables.peers))
            self.in_flight.append(self.message(name, target, self.rng.choice([145, 300, 1000])))

    def arrive(self, *_):
        if self.in_flight:
            data = self.in_flight.pop(self.rng.randrange(len(self.in_flight)))
            if self.rng.random() < 0.1:
                self.in_flight.append(data)
            if self.rng.random() < 0.9:
                self.deliver(data)

    def act(self, name, board):
        board.decide(self.now)
        for job in list(board.running):
            assert len(self.runners(job.spec.key)) == 1
            token, runner = self.tokens.get(job.spec.key, (0, None))
            assert job.token > token or (job.token, name) == (token, runner)
            self.tokens[job.spec.key] = job.token, name
            if job.is_stopping and not job.is_busy:
                board.release(job)
        if (duty := self.duties.get(name)) is not None:
            duty.advance(self.now)
            if duty.is_due:
                self.periods.append(duty.period)
                duty.begin(self.now)
                duty.end(self.now, RunOutcome.SUCCEEDED)

    def call(self, name, board):
        spec = self.rng.choice(SPECS)
        job = next((job for job in board.jobs.values() if job.spec == spec and job.calls), None)
        if job is None:
            self.offer(spec, name) if spec.schedule else board.offer(spec, self.now)
        elif name != "seed":
            self.duties.pop(name).close() if spec.schedule else board.withdraw(job)

    def learn(self, name, _board):
        self.show(name, self.boards)

    def join_or_leave(self, name, board):
        if name in self.leaving and not board.running:
            del self.boards[name]
        elif name != "seed" and len(self.boards) > 3:
            self.leaving.add(name)
            board.set_readiness(is_open=False)
        elif len(self.boards) < 5:
            new = f"member-{len(self.members)}"
            self.add(new)
            self.show("seed", self.boards)
            self.show(new, self.boards)


@pytest.mark.long
@pytest.mark.history(12)
def test_no_job_has_two_runners_and_no_period_runs_twice(gossip_seed):
    history = History(gossip_seed)
    for spec in SPECS[:2]:
        history.boards["seed"].offer(spec, history.now)
    history.offer(SPECS[2], "seed")
    for _ in range(6000):
        history.step()
    for _ in range(5):
        history.now += 2
        for name, board in history.boards.items():
            history.learn(name, board)
            history.act(name, board)
        history.exchange()
    assert [len(history.runners(spec.key)) for spec in SPECS] == [1, 1, 1]
    assert history.periods
    assert history.periods == sorted(set(history.periods))


def announced(*names):
    """Return boards whose runner has just written a record, the runner's board, and its job."""
    world = Boards(*names)
    job = world.boards["a"].offer(SPECS[2], world.now)
    for name in names[1:]:  # they have the job, but do not compete for it
        world.boards[name].set_readiness(is_ready=False)
        world.boards[name].offer(SPECS[2], world.now)
    world.exchange()
    world.boards["a"].write(job, JobRecord(is_done=True), is_awaited=True)
    return world, world.boards["a"], job


def test_a_record_is_awaited_until_all_members_have_it():
    world, _, job = announced("a", "b", "c")
    world.exchange(without="c")
    assert job.recorded
    world.exchange()
    assert not job.recorded
    assert all(board.records[job.name].is_done for board in world.boards.values())


@pytest.mark.parametrize(
    ("members", "silent", "is_skipped"),
    [("ab", "b", True), ("abc", "c", True), ("abc", "bc", False)],
)
def test_a_suspect_is_not_awaited_if_half_of_the_members_have_the_record(
    members, silent, is_skipped
):
    world, board, job = announced(*members)
    for name in silent:
        world.members[name] = attrs.evolve(world.members[name], state=MemberState.SUSPECT)
        board.tables.peers[name].link.asked_at = world.now
    world.show("a", members)
    world.exchange(without=silent)
    assert job.recorded, "the suspicion may date from before a pause of the runner"
    world.now += 1
    world.exchange(without=silent)
    assert (not job.recorded) is is_skipped


def test_a_member_that_gets_no_response_stops_offering_until_it_gets_one():
    world, board, job = announced("a", "b")
    board.tables.peers["b"].link.asked_at = world.now
    board.decide(world.now + 3)
    assert job.is_revoked
    board.release(job)
    board.decide(world.now + 3)
    assert not job.offered
    board.tables.peers["b"].link.asked_at = float("inf")
    world.exchange()
    assert job.is_running


def test_a_standby_polls_the_member_that_it_waits_for_only_while_the_job_has_no_runner():
    world, name, job = with_runner(SPECS[0])
    standby = world.boards[world.boards[name].rivals.successors(job)[0]]
    standby.decide(world.now + 60)
    assert not standby.stalls.polled
    world.boards[name].tables.write(job.name, Row(PRESENT | OFFERS, job.token))
    for other in world.boards[name].tables.peers:
        world.deliver(world.message(name, other))
    world.exchange(without=[name])
    standby.decide(world.now + 3)
    assert [peer.member.name for peer in standby.stalls.polled] == [name]


@pytest.mark.long
def test_a_join_does_not_reevaluate_idle_jobs(monkeypatch):
    world = Boards("a", "b")
    for board in world.boards.values():
        for number in range(20):
            board.offer(JobSpec(str(number)), world.now)
    world.exchange()
    monkeypatch.setattr(
        board_module.Board, "_decide", lambda *_: pytest.fail("an idle job was reevaluated")
    )
    world.add("c")
    for name in "abc":
        world.show(name, "abc")
    world.exchange()
    assert len(world.boards["c"].tables.by_job) == 20


def test_the_number_of_jobs_is_bounded(monkeypatch):
    monkeypatch.setattr(board_module, "ROWS_MAX", 2)
    board = Boards("a").boards["a"]
    board.offer(SPECS[0], START)
    board.offer(SPECS[1], START)
    with pytest.raises(LocalProtocolError, match="at most 2 jobs"):
        board.offer(SPECS[2], START)


def test_a_new_job_displaces_the_oldest_that_has_returned(monkeypatch):
    monkeypatch.setattr(board_module, "ROWS_MAX", 2)
    listener = Mock(BoardListener)
    board = Boards("a", listener=listener).boards["a"]
    for key in "xyz":
        board.withdraw(board.offer(JobSpec(key), START), is_done=True)
        board.decide(START)
    displaced = [call.args[0] for call in listener.job_displaced.call_args_list]
    assert [job.spec.key for job in (*displaced, *board.jobs.values())] == [*"xyz"]


def test_concurrent_claims_start_no_job_until_acknowledged():
    world = Boards("a", "b")
    for board in world.boards.values():
        board.offer(SPECS[0], world.now)
        board.set_readiness(is_open=False)
    world.exchange()
    for board in world.boards.values():
        board.set_readiness(is_open=True)
        for job in board.jobs.values():
            job.offered = 1  # treat the offer as acknowledged, so that only the claims decide
            job.last_token = 1  # a job's first claim would wait for all members anyway
        board.decide(world.now)
    assert all(job.claimed for board in world.boards.values() for job in board.jobs.values())
    assert world.runners("plain") == []
    world.exchange()
    assert len(world.runners("plain")) == 1


def with_runner(spec):
    """Return three boards that have agreed on a runner, the runner's name, and its job."""
    world = Boards("a", "b", "c")
    for board in world.boards.values():
        board.offer(spec, world.now)
    world.exchange()
    ((name, job),) = world.runners(spec.key)
    return world, name, job


def test_the_lease_of_a_failed_runner_is_honoured_until_it_has_expired():
    world, name, _ = with_runner(LEASED)
    lease = world.boards.pop(name).lease
    for board in world.boards.values():
        members = [world.members[each] for each in world.boards]
        board.set_members(members, lambda _: False, world.now, is_isolated=False)
    world.now += lease
    world.exchange()
    assert world.runners(LEASED.key) == []
    world.now += (LEASE_HOLD - 1) * lease
    world.exchange()
    assert len(world.runners(LEASED.key)) == 1


def test_a_runner_is_revoked_when_no_majority_has_responded_for_a_lease():
    world, name, job = with_runner(LEASED)
    board = world.boards[name]
    board.decide(world.now + 0.9 * board.lease)
    assert not job.is_revoked
    board.decide(world.now + board.lease)
    assert job.is_revoked


def test_a_successor_gets_a_higher_token_although_its_clock_is_behind():
    world, name, job = with_runner(SPECS[0])
    world.ahead[name] = 10**6
    world.boards[name].release(job)
    world.exchange()
    assert job.token > 10**12
    del world.boards[name]
    for other in world.boards:
        world.show(other, world.boards)
    world.exchange()
    ((_, successor),) = world.runners("plain")
    assert successor.token > job.token


@pytest.mark.parametrize("has_read", [True, False])
def test_a_runner_learns_of_a_higher_token_from_a_member_without_the_job(has_read):
    world = Boards("a", "agent")
    job = world.boards["a"].offer(JobSpec("job", is_sticky=True), world.now - 10)
    world.exchange()
    job.read_token, higher = job.token * has_read, job.token + 10**9
    world.boards["agent"].tables.publish(job.name, JobRecord(higher))
    world.exchange()
    assert job.is_revoked == has_read
    assert (job.token > higher) == (not has_read)


def test_only_voters_count_for_a_lease():
    world = Boards(*"abcde")
    for name in "cde":
        world.members[name] = attrs.evolve(world.members[name], meta=pack_tags({"role": "voter"}))
    for name in "abcde":
        world.show(name, "abcde")
    board = world.boards["a"]
    job = board.offer(JobSpec("job", majority_of=3, voters="role=voter"), world.now - 10)
    world.exchange()
    assert {peer.member.name for peer in board.peer_counts.voters_of(board.leased)} == {*"cde"}
    for without, is_revoked in (("bc", False), ("cd", True)):
        for _ in range(5):
            world.now += 1
            world.exchange(2, without)
        assert (job.is_running, job.is_revoked) == (True, is_revoked)


def test_a_process_is_heard_although_its_predecessor_had_a_higher_session():
    world = Boards("a", "b")
    world.ahead["a"] = 10**6
    for _ in range(2):  # without a life, the other member sees no restart
        world.add("a")
        world.show("a", "ab")
        job = world.boards["a"].offer(SPECS[2], world.now)
        world.exchange()
        assert job.is_running
        world.ahead.clear()
