"""The loops of ``_runtime/jobs.py`` in release 0.4, which is written for trio.

That release has no ``run_once``, so ``run_while_owner`` stands in for it, and all members vote.
"""

import math

from tests.services.jobs.model.program import LEASE, Program

RELEASED = "0.4"


class ReleasedProgram(Program):
    def make_board(self):
        return self.build.Board(self.process.name, LEASE, self.process.wall_us, self.notify)

    def is_cancelled_to_move(self, job):
        return not job.spec.period_us

    def drain(self):
        self.board.set_open(is_open=False)
        self.wake()

    @property
    def is_drained(self):
        return not self.board.running

    def call(self, work):
        majority_of = 5 if work.voters else work.majority_of
        spec = self.build.JobSpec(work.key, None, majority_of, work.sticky, work.period_us)
        return self._run_every(work, spec) if work.period_us else self._run(work, spec)

    def _run(self, work, spec):
        outcome = None
        while outcome != "succeeded":
            job, outcome = self.board.offer(spec, self.world.now), "interrupted"
            self.wake()
            while outcome == "interrupted":
                yield from self._become_runner(job)
                outcome = yield from self.function(work, job)
            self.board.withdraw(job, is_done=outcome == "succeeded")
            self.release_if_idle(job)
            self.wake()
            yield 1.0
        self.ledger.returned(work, self.process)

    def _run_every(self, work, spec):
        build, wall_us, length = self.build, self.process.wall_us, spec.period_us
        job, first = self.board.offer(spec, self.world.now), build.period_start(wall_us(), length)
        self.wake()
        while True:
            yield from self._become_runner(job)
            known_for = self.world.now - job.period_known_at
            if not job.period.serial:
                yield from self._record(job, first)
            elif not build.is_due(wall_us(), length, job.period.start, known_for):
                yield min((length - wall_us() % length) / 1e6 + 1e-6, 10.0)
            elif (yield from self._record(job, build.period_start(wall_us(), length))):
                start = build.period_start(wall_us(), length)
                if start <= job.period.start or (yield from self._record(job, start)):
                    yield from self.function(work, job, job.period.start)
                    job.is_token_read = False

    def _record(self, job, start):
        self.board.record_period(job, start, self.world.now)
        self.wake()
        while job.recorded and not job.is_revoked:
            yield math.inf
        return job.is_period_ours and not job.is_revoked

    def _become_runner(self, job):
        while not job.is_running or job.is_stopping:
            if not self.release_if_idle(job):
                yield math.inf
