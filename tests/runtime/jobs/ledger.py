"""A ledger of what the functions of jobs have really done, and of what the members said about it.

The histories of jobs and of start-up fill it in, and ``verdicts.py`` compares its two sides.
"""

import logging
import math
import random
from contextlib import contextmanager
from enum import Enum, auto
from typing import NamedTuple

import attrs
import trio

from trio_gossip import current_job
from trio_gossip.testing.kit.tasks import CURRENT_PROCESS

DRIFT_MAX = 100e-6
"""Seconds that the fastest clock gains in a second."""

OFFSET_MAX = 0.005
"""Seconds by which a clock is wrong at the start."""


class Kind(Enum):
    ONCE = auto()
    PERIODIC = auto()
    SINGLETON = auto()


@attrs.define(eq=False)
class Call:
    """One call of a job's function. Its period is in Unix seconds, and the rest in virtual time.

    Attributes:
        began_wall_us: The start of a periodic call by its host's wall clock, in microseconds.
        delivered: When ``run_once`` ended on the member whose call has succeeded.
    """

    key: str
    kind: Kind
    member: str
    period: float | None
    began: float
    ended: float = math.inf
    has_succeeded: bool = False
    began_wall_us: int | None = None
    delivered: float | None = None

    @property
    def run_ended(self):
        """Return the end of the run, which for a once-only job includes delivering its writes."""
        return self.ended if self.delivered is None else self.delivered


class Line(NamedTuple):
    """A warning. Its member is empty if it was not logged in a simulated process."""

    at: float
    member: str
    text: str


class Stop(NamedTuple):
    """The moment at which a process was killed, or told to leave."""

    at: float
    member: str
    is_crash: bool


class JobLedger:
    """The events of one history, each kind in the order of time.

    Args:
        network: The network whose hosts' clocks are read. Only periodic calls need it.
    """

    def __init__(self, network=None):
        self._network = network
        self.calls = []
        self.lines = []
        self.stops = []

    @contextmanager
    def calling(self, kind, member):
        """Record the block, which is the body of a job's function, as one call."""
        job = current_job()
        call = Call(job.key, kind, member, job.period, trio.current_time())
        if kind is Kind.PERIODIC:
            call.began_wall_us = round(1e6 * self._network._processes[member].read_clock())
        self.calls.append(call)
        try:
            yield
            call.has_succeeded = True
        finally:
            call.ended = min(call.ended, trio.current_time())

    async def work(self, kind, member, seconds):
        """Be the function of a job that takes so long."""
        with self.calling(kind, member):
            await trio.sleep(seconds)

    async def run_once(self, member, key, seconds, **options):
        """Offer a once-only job that takes so long."""
        name = member.local.name
        earlier = len(self.calls)
        try:
            await member.run_once(key, self.work, Kind.ONCE, name, seconds, **options)
        finally:
            for call in self.calls[earlier:]:
                if (call.key, call.member) == (key, name) and call.has_succeeded:
                    call.delivered = trio.current_time()

    def note_stop(self, member, *, is_crash):
        """Record that a process is about to be killed, or told to leave."""
        now = trio.current_time()
        self.stops.append(Stop(now, member, is_crash))
        if is_crash:  # the kit lets a function in the test's own task finish its clean-up
            for call in self.calls:
                if call.member == member:
                    call.ended = min(call.ended, now)

    def only(self, members):
        """Return a ledger with the events of some members, such as those of one cluster."""
        part = JobLedger()
        part.calls = [call for call in self.calls if call.member in members]
        part.lines = [line for line in self.lines if line.member in members]
        part.stops = [stop for stop in self.stops if stop.member in members]
        return part

    @contextmanager
    def listening(self):
        """Record the members' warnings within the block."""
        lines = self.lines

        class Collector(logging.Handler):
            def emit(self, record):
                process = CURRENT_PROCESS.get()
                member = "" if process is None else process.name
                lines.append(Line(trio.current_time(), member, record.getMessage()))

        collector = Collector(logging.WARNING)
        loggers = logging.getLogger("trio_gossip.driver"), logging.getLogger("trio_gossip.jobs")
        for logger in loggers:
            logger.addHandler(collector)
        try:
            yield
        finally:
            for logger in loggers:
                logger.removeHandler(collector)


class _DriftingOffsets(dict):
    """The kit's table of the offsets of wall clocks, with each host's drift added."""

    def __init__(self, network):
        super().__init__()
        self._network = network
        self._errors = {}

    def get(self, host, default):
        if host not in self._errors:
            rng = random.Random(f"{self._network.seed} clock {host}")
            # All clocks gain. The kit's timers are exact, so slow clocks would all wake a runner in
            # the first microsecond of a period, which no two real hosts do.
            self._errors[host] = rng.uniform(-OFFSET_MAX, OFFSET_MAX), rng.uniform(0, DRIFT_MAX)
        offset, rate = self._errors[host]
        return super().get(host, default) + offset + rate * self._network.now


def let_clocks_drift(network):
    """Give each host's wall clock an error and a speed of its own.

    A task that calls ``set_clock`` would change the order of the other tasks, and so what each seed
    plays.
    """
    network._clocks = _DriftingOffsets(network)
