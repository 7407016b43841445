"""One member's duty, taken step by step, beside an agent that only acknowledges."""

from unittest.mock import Mock

from tests.services.jobs.boards import Boards
from trio_gossip.services._jobs.duty import Observer
from trio_gossip.services._jobs.record import JobRecord

SECOND = 10**6


class Caller(Boards):
    """The boards of "a" and "agent". At the time 100, "a" offers a job and becomes its runner."""

    def __init__(self, kind, spec):
        super().__init__("a", "agent")
        self.observer = Mock(Observer)
        self.board = self.boards["a"]
        self.offer(spec, "a", kind=kind)
        self.duty = self.duties["a"]
        self.exchange(5)

    @property
    def record(self):
        return self.board.records[self.duty.job.name]

    def hear(self, **fields):
        """Let the runner learn what another member has recorded."""
        self.board.tables.learn(self.duty.job.name, JobRecord(**fields))

    def advance(self, at=None):
        if at is not None:
            self.wall = at
        return self.duty.advance(self.now)

    def step(self, at=None):
        """Announce a step, have it acknowledged, and return whether the function is due."""
        self.advance(at)
        self.exchange(2)
        self.advance()
        return self.duty.is_due

    def run(self, at, outcome=None):
        """Take steps until the function is due, call it, and end it if there is an outcome."""
        assert any(self.step(max(at, self.wall)) for _ in range(3))
        self.duty.begin(self.now)
        if outcome is not None:
            self.duty.end(self.now, outcome)

    def revoke(self):
        self.board.set_readiness(is_healthy=False)
        self.board.decide(self.now)

    def hand_over(self):
        self.board.set_readiness(is_open=False)
        self.board.decide(self.now)

    def resume(self):
        """Release the job that was revoked or handed over, and become its runner again."""
        self.board.release(self.duty.job)
        self.board.set_readiness()
        self.exchange(5)

    def missed(self):
        """Return the first and the last period of each report, in seconds, and its cause."""
        reports = (call.args for call in self.observer.missed.call_args_list)
        return [(first // SECOND, last // SECOND, cause) for _, _, first, last, cause in reports]
