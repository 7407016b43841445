"""Boards with one job, for which the members rank in the order of their names."""

from itertools import count, permutations

import attrs

from tests.services.jobs.boards import Boards
from trio_gossip._model.members import VERSIONS_DEFAULT, MemberState
from trio_gossip._model.tags import pack_tags
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.record import JobRecord, Start
from trio_gossip.services._jobs.schedule import Every
from trio_gossip.services._jobs.scores import numbers, score
from trio_gossip.services._jobs.wire import CLAIMS, NO_PERIOD, OFFERS, PRESENT, RUNS, Row, job_name


def _ranking(key):
    return sorted("abc", key=lambda name: -score(numbers(key), numbers(name)))


KEY = next(key for key in map(str, count()) if _ranking(key) == [*"abc"])
NAME = job_name(KEY, "")

PLAIN = JobSpec(KEY)
LEASED = JobSpec(KEY, majority_of=3)
TAGGED = JobSpec(KEY, tag="role=worker")
PERIODIC = JobSpec(KEY, schedule=Every(10**6))
ONCE = JobSpec(KEY, is_once=True)

NEWS = JobRecord(start=Start(1, 1))

OFFERING = PRESENT | OFFERS
CLAIMING = OFFERING | CLAIMS
RUNNING = CLAIMING | RUNS

WORKER = {"meta": pack_tags({"role": "worker"})}
SUSPECT = {"state": MemberState.SUSPECT}
BARE_ENGINE = {"versions": VERSIONS_DEFAULT}


class Ranked(Boards):
    """Boards that have started their sessions. ``world["a"]`` is the board of the member "a"."""

    def __init__(self, names):
        super().__init__(*names)
        self.exchange(3)

    def __getitem__(self, name):
        return self.boards[name]

    def call(self, spec, name):
        """Make a call on a member, let the boards agree, and return the member's job."""
        job = self[name].offer(spec, self.now)
        self.exchange()
        return job

    def pose(self, name, flags, token=0, period=NO_PERIOD):
        """Set the entry of a member that has no call, and which therefore does not change it."""
        tables = self[name].tables
        tables.fence = max(tables.fence, token)
        tables.write(NAME, Row(flags, token, period))

    def talk(self, *names):
        """Let some members acknowledge each other's tables, without any decision."""
        for _ in range(3):
            for source, target in permutations(names, 2):
                self.deliver(self.message(source, target))

    def change(self, name, **changes):
        """Change a member, and show it to all boards."""
        self.members[name] = attrs.evolve(self.members[name], **changes)
        for each in self.boards:
            self.show(each, self.views[each])

    def fail(self, name, *, has_ended=False):
        """Remove a member that may still be running, unless it is known to have ended."""
        del self.boards[name]
        self.show_all(self.boards, has_ended=has_ended)

    def show_all(self, view, *, has_ended=False):
        members = [self.members[each] for each in view]
        for name, board in self.boards.items():
            self.views[name] = sorted(view)
            board.set_members(members, lambda _: has_ended, self.now, is_isolated=False)

    def running(self):
        """Return the names of the job's runners as one string."""
        return "".join(name for name, _ in self.runners(KEY))
