"""The part of a member that calls job functions. Its tasks are generators that yield a timeout."""

import math
from functools import partial

from tests.services.jobs.model.ledger import Run
from trio_gossip.services._finding.network_wait import NetworkStage, NetworkWait

LEASE, RETRY = 4.0, 0.2
SLOW_SECONDS, PATIENCE = 3.0, 30.0
WAIT_SECONDS = 10 * PATIENCE


class Program:
    """A member's jobs service and its tasks. ``calls.py`` adds the loop of a call."""

    def __init__(self, process, ledger):
        self.process, self.ledger = process, ledger
        self.world, self.build = process.world, process.build
        listener = self.build.BoardListener()
        listener.record_changed = self._save
        self.board = self.build.Board(
            process.name,
            LEASE,
            process.wall_us,
            self.notify,
            listener=listener,
            outvoted_limit=WAIT_SECONDS,
            host_responds=process.host_responds,
        )
        self.service = self.build.Jobs(self.board, lambda: self.world.now, RETRY, lambda: None)
        self.service.attach(process)
        self.runs = {}
        self.is_ending = False
        """The program's own stop flag, at which an endless function returns."""
        self._parked = {}
        process.program = self

    def _save(self, name, record):
        if self.world.disks is not None:
            build, disk = self.build, self.world.disks[self.process.name]
            saved = build.decode_record_untrusted(disk.get(name) or build.encode_record(record))
            disk[name] = build.encode_record(build.merge(saved, record))

    def members_changed(self, has_ended=None):
        process = self.process
        members = [process.member(each) for each in process.view.values()]
        self.board.set_members(
            members, lambda name: name == has_ended, process.now, is_isolated=process.is_isolated
        )
        self.wake()

    def member_failed(self, member, *, has_ended):
        """Take the news that a member has failed although its host responds."""
        self.board.note_response(member, self.process.now, has_ended=has_ended)

    def start_without_network(self):
        """Wait as a member does that could ask none of its seeds."""
        world, process = self.world, self.process
        until = world.now + WAIT_SECONDS
        wait = NetworkWait(world.now, patience=PATIENCE, sweep=0, gathering=5, until=until)

        def look():
            is_offline = process.name in world.unplugged
            wait.observe(world.now, is_offline=is_offline, knows_other_host=len(process.view) > 1)
            self.board.hosts.wait_for_network(wait.until if wait.holds_jobs else -math.inf)
            self.wake()
            if wait.stage is not NetworkStage.OVER:
                world.after(1, process, look)

        self.board.expect(world.now + PATIENCE)
        look()

    def wake(self):
        self.service.call(None, 0)

    def killed(self):
        for run in [run for runs in self.runs.values() for run in runs if run.has_started]:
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
        if job.is_revoked or (job.is_stopping and job.spec.is_singleton):
            for run in self.runs.get(job, ()):
                run.is_stopping = True
        self.unpark(job.spec.key)

    def set_hung(self, is_hung):
        """Block the program's event loop, or let it run again. The member's thread goes on."""
        self.process.is_hung, self.process.unhung_at = is_hung, self.world.now
        if is_hung:
            hold = partial(self._hold, self.world.now)
            self.world.after(SLOW_SECONDS, self.process, partial(hold, is_healthy=True))
            self.world.after(PATIENCE, self.process, partial(hold, is_healthy=False))
        else:
            self._hold(self.world.now, is_healthy=True)
            for key in self._parked:
                self.unpark(key)

    def _hold(self, since, *, is_healthy):
        if since == self.process.unhung_at:
            for job, runs in self.runs.items() if not is_healthy else ():
                is_working = runs[-1].has_started and not job.spec.is_singleton
                self.board.insist(job, is_working=is_working)
            self.board.set_readiness(is_ready=not self.process.is_hung, is_healthy=is_healthy)
            self.wake()

    def release_if_idle(self, job):
        is_idle = job.is_running and not job.is_busy and (job.is_stopping or not job.calls)
        if is_idle:
            self.board.release(job)
            self.wake()
        return is_idle

    def function(self, work, job, period, watch):
        """Play a call of the job's function, which reads its token, and return the outcome."""
        world, rng = self.world, self.world.rng
        run = Run(work, self.process, 0, period, 0.0)
        self.runs.setdefault(job, []).append(run)
        yield from self._wait_for_loop(watch)
        if run.is_stopping:
            del self.runs[job]
            return "interrupted"
        job.use_token()
        run.token, run.began, run.has_started = job.token, world.now, True
        self.ledger.begin(run)
        end, outcome = world.now + work.duration(rng), "raised"
        while world.now < end and not run.is_stopping and not (self.is_ending and end == math.inf):
            yield min(end - world.now + 1e-9, watch())
        yield from self._wait_for_loop(watch)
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

    def _wait_for_loop(self, watch):
        while self.process.is_hung:
            yield watch()
