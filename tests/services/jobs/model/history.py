"""Random histories of a cluster with jobs: deploys, crashes, pauses, cuts, wrong clocks, functions
that block, triggers and forgotten jobs.

``python -m tests.services.jobs.model.history [COUNT [FIRST]]`` prints the number of each kind of
fault.
"""

import sys
import tempfile
from collections import Counter, defaultdict
from functools import partial
from pathlib import Path

import attrs

from tests.services.jobs.model.builds import Build
from tests.services.jobs.model.calls import CallingProgram
from tests.services.jobs.model.ledger import FAULTS, Ledger, Work
from tests.services.jobs.model.program import PATIENCE, WAIT_SECONDS
from tests.services.jobs.model.world import EPOCH, Process, World
from trio_gossip.services._jobs.wire import job_name

PERIOD = 10
RUNNER_SECONDS = 25.0
"""Seconds after the end of a fault by which every job has a runner, and has run a period."""

CALM_SECONDS = 45.0
"""Seconds after the last lost packet by which every member offers its jobs again."""

STANDBY_SECONDS = 3.0
"""Seconds for which a paused standby may hold up a period."""

WORKS = (
    Work("consumer"),
    Work("reloaded"),
    Work("tick", PERIOD * 10**6, failure_rate=0.1),
    Work("sticky", sticky=True),
    Work("leased", majority_of=5),
    Work("voted", majority_of=3, voters="role=voter"),
    Work("bill", PERIOD * 10**6, majority_of=5),
    Work("report", PERIOD * 10**6, sticky=True, again=True, catch_up=25.0),
)
AGENTS, WORKERS = ("a1", "a2"), ("w1", "w2", "w3")
VOTERS = (*AGENTS, "w1")
STEPS = (
    *("deploy", "scale", "outage", "crash", "pause", "cut"),
    *("split", "wall", "clock", "hang", "forget"),
)


class History:
    """Two agents and three workers.

    In three of eight histories, half of all new processes run the ``previous`` build.
    """

    def __init__(self, seed, build, previous=None, works=WORKS):
        self.world = world = World(seed)
        self.rng, self.ledger = world.rng, Ledger(world)
        self.build = build
        self.previous = previous if seed % 4 == 1 or seed % 8 == 2 else None
        self.onces, self.steps = [], []
        # Each seed ranks the members differently.
        self.works = [attrs.evolve(work, key=f"{work.key}-{seed}") for work in works]
        world.disks = defaultdict(dict) if seed % 2 == 0 else None
        world.loss = self.rng.choice([0.0, 0.0, 0.05])
        for name in (*AGENTS, *WORKERS):
            self.start(name)

    def play(self, steps=6):
        world, ledger = self.world, self.ledger
        world.run_for(RUNNER_SECONDS)
        for _ in range(steps):
            self.steps.append((round(world.now), step := self.rng.choice(STEPS)))
            self.add_once()
            self.add_triggers()
            self.rest(0, PERIOD)
            getattr(self, step)()
            world.run_for(RUNNER_SECONDS)
            ledger.check_at_rest(self.works)
        end = world.now
        world.run_for(120 if ledger.waiting else RUNNER_SECONDS)
        ledger.check_returned()
        for work in self.works:
            if work.period_us:
                ledger.check_periods(work, PERIOD, end)
        self.calm()
        return ledger

    def calm(self):
        """End the loss of packets too, and check the offers."""
        self.world.loss = 0.0
        self.world.run_for(CALM_SECONDS)
        for process in map(self.world.processes.get, WORKERS):
            self.ledger.check_offers(self.works, process)

    # -- processes ------------------------------------------------------------------------

    def rest(self, least, most):
        self.world.run_for(self.rng.uniform(least, most))

    def start(self, name):
        world, others = self.world, [e for e in self.world.processes.values() if not e.is_paused]
        build = self.build
        if self.previous and self.rng.random() < 0.5:
            build = self.previous
        process = Process(world, name, build, (("role", "voter"),) if name in VOTERS else ())
        program = CallingProgram(process, self.ledger)
        if name in world.unplugged:
            program.start_without_network()
        else:
            program.board.expect(world.now + 5)
            if others:
                process.join(self.rng.choice([e for e in others if e.name not in world.walled]))
        program.members_changed()
        if name in WORKERS:
            for work in self.works:
                program.offer(work)
            program.offer(self.works[1])  # a second task of the process offers one of the jobs
            for work in self.onces:
                self.offer_once(work, process)

    def add_once(self):
        work = Work(f"migration-{len(self.steps)}", is_once=True, failure_rate=0.3)
        self.onces.append(work)
        for name in WORKERS:
            self.offer_once(work, self.world.processes[name])

    def add_triggers(self):
        """Have each worker get some triggers in the next step, whatever happens then."""
        for name in WORKERS:
            process = self.world.processes[name]
            for work in [each for each in self.works if each.period_us]:
                if self.rng.random() < 0.3:
                    trigger = partial(process.program.trigger, work)
                    self.world.after(self.rng.uniform(0, 2 * PERIOD), process, trigger)

    def offer_once(self, work, process):
        self.ledger.waiting.add((work, process))
        process.program.offer(work)

    def stop(self, name):
        """End a process gracefully. In half of the cases its endless functions return first."""
        process = self.world.processes[name]
        if self.rng.random() < 0.5:
            process.program.set_stop_flag()
            self.world.run_for(0.01)
        process.program.drain()
        for _ in range(800):
            self.world.run_for(0.01)
            if process.program.is_drained:
                break
        process.end()

    def kill(self, name):
        process = self.world.processes[name]
        self.ledger.crashed_at[process] = self.world.now
        process.end()

    def runner(self, work):
        runs = self.ledger.runs[work]
        return runs[-1].process.name if runs else self.rng.choice(WORKERS)

    def some_runner(self):
        return self.runner(self.rng.choice(self.works))

    def shuffled(self, names=(*AGENTS, *WORKERS)):
        return self.rng.sample(names, len(names))

    # -- steps ----------------------------------------------------------------------------

    def deploy(self):
        """Replace every process, one at a time."""
        for name in self.shuffled():
            self.stop(name)
            self.rest(0, 2)
            self.start(name)
            self.rest(0.05, 2)

    def scale(self):
        """Stop all workers, and replace the agents before the workers return."""
        for name in self.shuffled(WORKERS):
            self.stop(name)
        for name in AGENTS:
            self.stop(name)
            self.start(name)
            self.rest(0.05, 15)
        for name in self.shuffled(WORKERS):
            self.start(name)
            self.rest(0, 0.01)

    def outage(self):
        """Stop all members, if they have a store."""
        if self.world.disks is None:
            return self.scale()
        for name in self.shuffled():
            self.rng.choice([self.stop, self.kill])(name)
        self.rest(0, 40)
        for name in self.shuffled():
            self.start(name)
            self.rest(0, 0.5)
        return None

    def power_cut(self, undated=()):
        """Kill all hosts, and boot them long before their network, some of them in 1970.

        The ledger is told of no split, so nothing excuses a second runner.
        """
        world = self.world
        world.unplugged = set(world.processes)
        for name in self.shuffled():
            self.kill(name)
        self.rest(0, 40)
        for name in self.shuffled():
            if name in undated:
                world.ahead[name] = -EPOCH - world.now
            self.start(name)
            self.rest(0, 5)
        self.add_once()
        self.rest(PATIENCE + 5, 4 * PATIENCE)
        for name in self.shuffled():  # the ports of a switch come up one by one
            world.unplugged.remove(name)
            world.changed()
            self.rest(0, 6)

    def crash(self):
        self.kill(name := self.some_runner())
        self.rest(0, 15)
        self.start(name)

    def keeps_its_jobs(self, runner):
        """Return whether a runner is sure to keep its jobs while one standby is silent.

        After a pause or a fault of its links, it can use relays for 40 seconds without need. With
        one peer less, those links can be the majority. The jobs then move, and wait for that peer.
        """
        peers = runner.program.board.tables.peers.values()
        relayed = sum(peer.link.is_relayed for peer in peers)
        return 2 * relayed <= len(peers) - 1

    def pause(self):
        """Pause a worker across a due time. Another one may be stopped before it wakes."""
        world, name, tick = self.world, self.rng.choice(WORKERS), self.works[2]
        process, began, runner = world.processes[name], world.now, self.runner(tick)
        is_job_staying = name != runner and self.keeps_its_jobs(world.processes[runner])
        process.pause()
        self.rest(2, 40)
        if is_job_staying and not world.loss:
            self.ledger.check_on_time(tick, began, world.now, STANDBY_SECONDS)
        stand_in = self.some_runner()
        if is_stopped := stand_in != name and self.rng.random() < 0.5:
            self.rng.choice([self.stop, self.kill])(stand_in)
            self.rest(0, 2)
        process.resume()
        if is_stopped:
            self.rest(1, 15)
            self.start(stand_in)

    def cut(self):
        """Cut one direction of a link, and let a worker leave meanwhile."""
        one, other, *_ = self.shuffled()
        self._set_links({(one, other)})
        self.rest(0, 15)
        self.stop(name := self.some_runner())
        self.rest(0, 15)
        self._set_links()
        self.start(name)

    def split(self):
        """Cut off one or two members, in one direction or in both."""
        names, size = self.shuffled(), self.rng.choice([1, 2])
        links = [(one, other) for one in names[:size] for other in names[size:]]
        back = [link[::-1] for link in links]
        cuts = self.rng.choice([links, back, links + back])
        self._split_for(cuts, self.rng.uniform(1, 40))
        self._set_links()

    def cut_off(self, names, seconds):
        """Cut some members off in both directions, and leave them so."""
        others = [name for name in self.world.processes if name not in names]
        links = [(one, other) for one in names for other in others]
        self._split_for(links + [link[::-1] for link in links], seconds)

    def _split_for(self, cuts, seconds):
        world = self.world
        self._set_links(cuts)
        interval = world.now, world.now + seconds
        self.ledger.splits.append(interval)
        if seconds < WAIT_SECONDS:
            self.ledger.counted_splits.append(interval)
        world.run_for(seconds)

    def grow_small_side(self, delay, build):
        """Cut a runner and an agent off, and start a worker there. It learns of no suspect.

        All workers call a new once-only job.
        """
        world, name = self.world, f"new-{self.rng.randrange(100)}"
        small = [self.runner(self.works[0]), AGENTS[0], name]
        links = [(one, other) for one in small for other in world.processes if other not in small]
        self._set_links(links + [link[::-1] for link in links])
        interval = world.now, world.now + delay + RUNNER_SECONDS
        self.ledger.splits.append(interval)
        self.ledger.counted_splits.append(interval)
        self.add_once()
        world.run_for(delay)

        process = Process(world, name, build, ())
        program = CallingProgram(process, self.ledger)
        program.board.expect(world.now + 5)
        process.join(world.processes[AGENTS[0]], learns_suspects=False)
        for work in self.works:
            program.offer(work)
        self.offer_once(self.onces[-1], process)
        world.run_for(RUNNER_SECONDS)
        return process

    def die_reporting(self):
        """End the only worker that may run a once-only job before all have heard of its success.

        One of the members that have heard may end too.
        """
        world, work = self.world, Work("import", is_once=True, tag="role=voter")
        runner = world.processes["w1"]
        function = runner.program.function
        untold = self.rng.sample(WORKERS[1:], self.rng.choice([1, 2]))

        def end_soon_after(each, *arguments):
            outcome = yield from function(each, *arguments)
            if each is work:
                self._set_links({(runner.name, name) for name in untold})
                world.after(delay := self.rng.uniform(0.01, 0.15), runner, partial(self.kill, "w1"))
                if self.rng.random() < 0.5:
                    witness = world.processes[self.rng.choice(AGENTS)]
                    end = partial(self.kill, witness.name)
                    world.after(delay + self.rng.uniform(0, 0.1), witness, end)
            return outcome

        runner.program.function = end_soon_after
        for name in WORKERS:
            self.offer_once(work, world.processes[name])
        world.run_for(RUNNER_SECONDS)
        assert not runner.is_alive
        self.ledger.check_returned()

    def detour(self, name, seconds):
        """Let a worker reach the other members only through one agent."""
        self._set_links({(name, other) for other in (*AGENTS[1:], *WORKERS)})
        self.add_once()  # a member at rest sends nothing, and would not notice
        self.world.run_for(seconds)
        self._set_links()

    def wall(self):
        """Let a worker only accept connections, and stop another one."""
        walled, name, _ = self.shuffled(WORKERS)
        self._set_links(walled={walled})
        self.rest(0, 5)
        self.stop(name)
        self.world.run_for(RUNNER_SECONDS)
        self.ledger.check_at_rest([work for work in self.works if not work.majority_of])
        self._set_links()
        self.start(name)

    def clock(self):
        """Set a runner's clock wrong for a while, and then perhaps deploy several times."""
        name = self.some_runner()
        self.world.ahead[name] = self.rng.choice([-1, 1]) * self.rng.choice([3, 35, 30 * 86_400])
        if self.world.ahead[name] > 0:
            self.ledger.jumped_ahead_at = self.world.now
        self.rest(1, 25)
        error = abs(self.world.ahead[name])
        self.world.ahead[name], self.ledger.corrected_at[name] = 0.0, self.world.now
        if error < 3600:  # a schedule waits for a clock that has jumped back by so little
            self.world.run_for(error)
        for _ in range(self.rng.choice([0, 0, 3])):
            self.deploy()

    def hang(self):
        """Block a runner's event loop, usually during a run. Its other jobs must move."""
        work = self.rng.choice([each for each in self.works if each.period_us] + self.onces[-1:])
        for _ in range(self.rng.choice([0, 100, 100])):
            if self.ledger.active(work):
                break
            self.world.run_for(0.1)
        process = self.world.processes[self.runner(work)]
        process.program.set_hung(True)
        self.world.run_for(seconds := self.rng.choice([10, 33, PATIENCE + RUNNER_SECONDS]))
        for each in self.works if seconds == PATIENCE + RUNNER_SECONDS else ():
            last = self.ledger.runs[each][-1]
            if last.process is process and not (each.period_us and last.outcome is None):
                self.ledger.fault("no runner", f"{each.key} stays on the hung {process.name}")
        process.program.set_hung(False)

    def forget(self):
        """Forget a finished job, bring back a store from before, and offer the job again."""
        world, members = self.world, list(self.world.processes.values())
        waiting = {work for work, process in self.ledger.waiting if process.is_alive}
        done = [work for work in self.onces if work not in waiting]
        if not done:
            return
        self.rest(1, 2)
        work, name = self.rng.choice(done), self.rng.choice(members).name
        disk = dict(world.disks[name]) if world.disks else None
        program = self.rng.choice(members).program
        program.board.forget(job_name(work.key, ""))
        program.wake()
        self.onces.remove(work)
        before = world.messages
        world.run_for(2)
        if world.messages - before > 500:
            self.ledger.fault("endless messages", f"{world.messages - before} after {work.key}")
        self.kill(name)
        if disk is not None:
            world.disks[name] = disk
        self.start(name)
        self.ledger.forget(work)
        self.rest(1, 2)
        self.onces.append(work)
        for each in WORKERS:
            self.offer_once(work, world.processes[each])

    def _set_links(self, cuts=(), walled=()):
        self.world.cuts, self.world.walled = set(cuts), set(walled)
        self.world.changed()


def main(arguments):
    count, first = (*(int(each) for each in arguments if each.isdigit()), 0)[:2]
    with tempfile.TemporaryDirectory() as folder:
        previous = Build.previous(Path(folder))
    build = Build()
    faults, seeds, totals = Counter(), defaultdict(list), Counter()
    for seed in range(first, first + count):
        ledger = History(seed, build, previous).play()
        totals += ledger.totals
        for kind, found in ledger.faults.items():
            faults[kind] += len(found)
            seeds[kind].append(seed)
    print(f"{count} histories:", ", ".join(f"{number} {what}" for what, number in totals.items()))
    for kind in FAULTS:
        print(f"{kind}: {faults[kind]} in {len(seeds[kind])} histories", *seeds[kind][:8])


if __name__ == "__main__":
    main(sys.argv[1:] or ["100"])
