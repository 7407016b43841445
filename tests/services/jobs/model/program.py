"""The part of a member that calls job functions. Its tasks are generators that yield a timeout."""

import math
from functools import partial

from tests.services.jobs.model.ledger import Run

LEASE, RETRY = 4.0, 0.2


class Program:
    """A member's jobs service and its calls. A subclass has the loops of one version."""

    def __init__(self, process, ledger):
        self.process, self.ledger = process, ledger
        self.world, self.build = process.world, process.build
        self.board = self.make_board()
        self.service = self.build.Jobs(self.board, lambda: self.world.now, RETRY, lambda: None)
        self.service.attach(process)
        self.runs = {}
        self.is_ending = False
        """The program's own stop flag, at which an endless function returns."""
        self._parked = {}
        process.program = self

    def members_changed(self, has_ended=None):
        process = self.process
        members = [process.member(each) for each in process.view.values()]
        self.board.set_members(
            members, lambda name: name == has_ended, process.now, is_isolated=process.is_isolated
        )
        if self.service.is_used:
            self.wake()

    def wake(self):
        self.service.call(None, 0)

    def probed_by_stream(self, name):
        pass

    def killed(self):
        for run in [run for runs in self.runs.values() for run in runs]:
            self.ledger.end(run, "interrupted")

    # -- tasks ----------------------------------------------------------------------------

    def offer(self, work):
        self.world.after(0, self.process, partial(self._step, work.key, self.call(work)))

    def _step(self, key, task):
        seconds = next(task, None)
        if seconds is not None:
            parked = self._parked.setdefault(key, {})
            parked[task] = ticket = object()
            if seconds < math.inf:
                self.world.after(seconds, self.process, partial(self._resume, key, task, ticket))

    def _resume(self, key, task, ticket):
        if self._parked[key].get(task) is ticket:
            del self._parked[key][task]
            self._step(key, task)

    def unpark(self, key):
        for task, ticket in self._parked.get(key, {}).items():
            self.world.after(0, self.process, partial(self._resume, key, task, ticket))

    def set_stop_flag(self):
        self.is_ending = True
        for key in self._parked:
            self.unpark(key)

    def notify(self, job):
        if job.is_revoked or (job.is_stopping and self.is_cancelled_to_move(job)):
            for run in self.runs.get(job, ()):
                run.is_stopping = True
        self.unpark(job.spec.key)

    def read_token(self, job):
        job.is_token_read = True

    def is_busy(self, job):
        return job in self.runs

    def release_if_idle(self, job):
        is_idle = job.is_running and not self.is_busy(job) and (job.is_stopping or not job.calls)
        if is_idle:
            self.board.release(job)
            self.wake()
        return is_idle

    def function(self, work, job, period=None, watch=lambda: math.inf):
        """Play a call of the job's function, which reads its token, and return the outcome."""
        world, rng = self.world, self.world.rng
        self.read_token(job)
        run = Run(work, self.process, job.token, period, world.now)
        self.runs.setdefault(job, []).append(run)
        self.ledger.begin(run)
        end, outcome = world.now + work.duration(rng), "raised"
        while world.now < end and not run.is_stopping and not (self.is_ending and end == math.inf):
            yield min(end - world.now + 1e-9, watch())
        if run.is_stopping:
            end, outcome = world.now + rng.uniform(0, 0.3), "interrupted"
            while world.now < end:
                yield end - world.now + 1e-9
        elif rng.random() >= work.failure_rate:
            outcome = "succeeded"
        self.runs[job].remove(run)
        if not self.runs[job]:
            del self.runs[job]
        self.ledger.end(run, outcome)
        return outcome
