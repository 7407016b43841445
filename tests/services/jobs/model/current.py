"""The loop of ``_runtime/jobs/calls.py``, around the real duties."""

from tests.services.jobs.model.program import LEASE, Program
from trio_gossip.services._jobs.board import Board
from trio_gossip.services._jobs.duty import OnceDuty, SingletonDuty
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.periodic import PeriodicDuty
from trio_gossip.services._jobs.record import (
    Outcome,
    decode_record_untrusted,
    encode_record,
    merge,
)
from trio_gossip.services._jobs.schedule import Every


class CurrentProgram(Program):
    def __init__(self, process, ledger):
        super().__init__(process, ledger)
        self._works = {}
        if self.world.disks is not None:
            self._disk = self.world.disks[process.name]
            for name, record in self._disk.items():
                self.board.tables.publish(name, decode_record_untrusted(encode_record(record)))
                self.service.is_used = True
            self.board.records.on_change.append(self._save)

    def _save(self, name, record):
        self._disk[name] = merge(self._disk.get(name, record), record)

    def make_board(self):
        return Board(self.process.name, LEASE, self.process.wall_us, self.notify)

    def is_cancelled_to_move(self, job):
        return job.spec.is_singleton

    def drain(self):
        self.board.set_readiness(is_open=False)
        self.wake()

    @property
    def is_drained(self):
        return not (self.board.running or any(self.board.tables.unsent()))

    def probed_by_stream(self, name):
        self.service.answered_by_stream(name)

    def missed(self, key, count, first, last, cause):
        self.ledger.missed[self._works[key]].append((first, last))

    def overran(self, key, seconds):
        pass

    def rescheduled(self, key, old_due, new_due, skipped):
        pass

    def set_back(self, key, position, now):
        pass

    def call(self, work):
        self._works[work.key] = work
        spec = JobSpec(
            work.key,
            majority_of=work.majority_of,
            is_sticky=work.sticky,
            voters=work.voters,
            schedule=Every(work.period_us) if work.period_us else None,
            is_once=work.is_once,
            again=work.again,
            catch_up=work.catch_up,
        )
        kind = PeriodicDuty if work.period_us else OnceDuty if work.is_once else SingletonDuty
        world, duty = self.world, kind(self.board, spec, self, self.world.now)
        while not duty.is_over:
            seconds = duty.advance(world.now)
            if duty.is_due:
                duty.begin(world.now)
                run = self.function(work, duty.job, duty.period, lambda: duty.watch(world.now))
                outcome = yield from run
                duty.end(world.now, Outcome[outcome.upper()])
                self.unpark(work.key)
            elif not (duty.is_over or self.release_if_idle(duty.job)):
                yield seconds + 1e-9
        duty.close()
        self.release_if_idle(duty.job)
        self.unpark(work.key)
        self.ledger.returned(work, self.process)

    def read_token(self, job):
        job.use_token()

    def is_busy(self, job):
        return job.is_busy
