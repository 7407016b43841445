"""The loop of ``_runtime/jobs/calls.py``, around the real duties."""

from tests.services.jobs.model.program import Program


class CallingProgram(Program):
    """A program that makes the calls of its jobs."""

    def __init__(self, process, ledger):
        super().__init__(process, ledger)
        self._works, self.duties = {}, {}
        if self.world.disks is not None:
            for name, row in self.world.disks[process.name].items():
                self.board.tables.publish(name, self.build.decode_record_untrusted(row))

    def drain(self):
        self.board.set_readiness(is_open=False)
        self.wake()

    @property
    def is_drained(self):
        return not (self.board.running or any(self.board.tables.unsent()))

    def probed_by_stream(self, name):
        self.service.answered_by_stream(name)

    def missed(self, key, count, first, last, cause):
        self.ledger.report_missed(self._works[key], first, last)

    def overran(self, key, seconds):
        pass

    def rescheduled(self, key, old_due, new_due, skipped):
        pass

    def attempting(self, key, *, follows_lost_run):
        pass

    def waiting_for_clock(self, key, position, now):
        pass

    def set_back(self, key, position, now):
        self.ledger.set_back(self._works[key], position)

    def call(self, work):
        self._works[work.key], build = work, self.build
        spec = build.JobSpec(
            work.key,
            tag=work.tag,
            majority_of=work.majority_of,
            is_sticky=work.sticky,
            voters=work.voters,
            schedule=build.Every(work.period_us) if work.period_us else None,
            is_once=work.is_once,
            again=work.again,
            catch_up=work.catch_up,
        )
        kind = build.OnceDuty if work.is_once else build.SingletonDuty
        kind = build.PeriodicDuty if work.period_us else kind
        world, duty = self.world, kind(self.board, spec, self, self.world.now)
        self.duties[work] = duty
        while not duty.is_over:
            seconds = duty.advance(world.now)
            if duty.is_due:
                duty.begin(world.now)
                period = None if getattr(duty, "_served", None) else duty.period
                run = self.function(work, duty.job, period, lambda: duty.watch(world.now))
                outcome = yield from run
                duty.end(world.now, build.RunOutcome[outcome.upper()])
                self.unpark(work.key)
            elif not (duty.is_over or self.release_if_idle(duty.job)):
                yield seconds + 1e-9
        duty.close()
        self.release_if_idle(duty.job)
        self.unpark(work.key)
        self.ledger.returned(work, self.process)

    def trigger(self, work):
        """Ask this member to run a periodic job now, whether or not it is the runner."""
        if work in self.duties:
            self.duties[work].trigger(self.ledger.trigger(work, self.process))
            self.unpark(work.key)
