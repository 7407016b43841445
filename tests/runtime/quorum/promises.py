"""What the setting ``quorum`` promises, and the checks of it that ``histories.py`` runs.

- ``unstopped``: a member that is outvoted or paused is not ready after the length of a lease.
- ``confirmed``, ``answered``: from then on its flushes raise, and it answers no call for an owner
  or for any member.
- ``stale``: a member that is ready, or answers such a call, has each expiring key whose flush has
  returned without naming it.
- ``stale state``: it also has the shared keys that all serving members had while it had no lease.
- ``two runners``: a singleton runs on one member at a time.
- ``unready``: a fault makes only the members unready that it hits. So a ready member stays ready
  while a majority acks promptly: without DNS, over slow links, and once it is back from a split.
- ``stuck``: the side with the quorum serves during a partition, and all members do after a fault.

The members of :class:`Excuse` are the only exceptions.
"""

import math
from collections import Counter
from enum import Enum

import attrs
import trio

from tests.drivers import driver_of
from trio_gossip import MemberFailed

STOPS_WITHIN = 3.05
"""Seconds after which a lease has ended. They are not taken from the code that is being tested."""
BLINK = 0.1
"""Seconds for which a resumed runner may run on."""
TTL = 7 * 86_400


class Excuse(Enum):
    """A known exception to the promises."""

    PAUSED_RUNNER = "a paused runner runs on until it is cancelled"
    REFEREE_AWAY = "the referee is a single point of failure"
    DATA_LOST = "all members have restarted without data"


@attrs.define(eq=False, repr=False)
class Worker:
    """One process.

    Attributes:
        member: None until the program has opened it.
        is_hit: Whether the fault of this scene may make it unready.
        is_recovering: Whether that fault is over, so that it must stay ready once it is.
        silenced: The start and the end of the latest time in which it was outvoted or paused.
        lacked_keys: The flushed expiring keys that it has not been seen to have.
        lacked_state: The shared keys that it must have when it is next ready.
    """

    name: str
    host: str
    member: object = None
    was_ready: bool = False
    is_hit: bool = False
    is_recovering: bool = False
    is_paused: bool = False
    silenced: tuple = (math.inf, math.inf)
    lacked_keys: set = attrs.Factory(set)
    lacked_state: set = attrs.Factory(set)

    @property
    def revoked(self):
        return self.member.expiring("revoked", ttl=TTL)

    @property
    def shared_keys(self):
        return {item.key for item in self.member.shared.items()}

    @property
    def is_ready(self):
        return self.member is not None and self.member.is_ready

    @property
    def must_have_stopped(self):
        began, ended = self.silenced
        return began + STOPS_WITHIN <= trio.current_time() <= ended

    def knows(self, other):
        return any(each.name == other.name for each in self.member.members())

    def __repr__(self):
        return f"{self.name}@{self.host}"


class Judge:
    """The record of one history.

    Attributes:
        workers: The processes that are running, and have not been told to stop.
        flushed: The expiring keys whose flush has named nobody.
        runners: The workers that run the singleton.
        is_referee_away: Whether this scene has stopped or paused all workers of the referee.
        excused: How often each exception has occurred.
        checked: How many flushes, calls and so on were judged.
    """

    def __init__(self):
        self.workers = []
        self.flushed = set()
        self.runners = []
        self.is_referee_away = False
        self.broken = set()
        self.excused = Counter()
        self.checked = Counter()
        self.story = []

    def note(self, text):
        self.story.append(f"{trio.current_time():7.3f} {text}")

    def forbid(self, promise, evidence):
        if evidence:
            self.broken.add(promise)
            self.note(f"BROKEN {promise}: {evidence}")

    def excuse(self, excuse, evidence):
        self.excused[excuse] += 1
        self.note(f"excused, since {excuse.value}: {evidence}")

    # -- membership and readiness -------------------------------------------------------

    async def record_failures(self, worker):
        with worker.member.events() as events:
            async for event in events:
                if isinstance(event, MemberFailed):
                    self.note(f"{worker} takes {event.member.name} for failed ({event.reason})")

    def judge_readiness(self, worker):
        """Judge a change of a worker's readiness, and return whether it has just become ready."""
        if worker.is_ready == worker.was_ready or worker not in self.workers:
            return False
        worker.was_ready = worker.is_ready
        if worker.is_ready:
            self.note(f"{worker} is ready")
            self.checked["returns to readiness"] += 1
            self.forbid("unstopped", worker.must_have_stopped and worker)
            self.judge_data(worker, "just ready")
            if worker.is_recovering:
                worker.is_recovering = False
                worker.is_hit = False
            return True

        text = f"{worker} is unready: {driver_of(worker.member).features.readiness.cause}"
        if worker.is_hit:
            self.note(text)
        elif self.is_referee_away:
            self.excuse(Excuse.REFEREE_AWAY, text)
        else:
            self.forbid("unready", text)
        return False

    def judge_stopped(self):
        for worker in self.workers:
            self.forbid("unstopped", worker.must_have_stopped and worker.is_ready and worker)

    # -- data ---------------------------------------------------------------------------

    def judge_data(self, worker, moment):
        """Judge a worker that serves. Each missing key is reported once."""
        keys = sorted(key for key in worker.lacked_keys if worker.revoked.get(key) is None)
        state = sorted(key for key in worker.lacked_state if worker.member.shared.get(key) is None)
        self.forbid("stale", keys and f"{moment}, {worker} lacks {keys}")
        self.forbid("stale state", state and f"{moment}, {worker} lacks {state}")
        worker.lacked_keys.clear()
        worker.lacked_state.clear()

    def judge_flush(self, writer, key, named):
        self.note(f"{writer} has flushed {key}, and names {named}")
        self.checked["flushes"] += 1
        self.forbid("confirmed", writer.must_have_stopped and writer)
        if not named:
            self.flushed.add(key)
        for worker in self.workers:
            if worker.name in named:
                continue
            worker.lacked_keys.add(key)
            if worker.is_ready:
                self.judge_data(worker, f"after the flush of {writer}")

    def record_state(self):
        """Make the workers without a lease owe the shared keys that all serving ones have."""
        serving = [each for each in self.workers if each.is_ready]
        lapsed = [
            each
            for each in self.workers
            if each.member is not None and not driver_of(each.member).features.readiness.has_lease()
        ]
        if serving and lapsed:
            common = set.intersection(*(each.shared_keys for each in serving))
            for worker in lapsed:
                worker.lacked_state |= common

    def judge_answer(self, worker):
        self.checked["answers"] += 1
        self.forbid("answered", worker.must_have_stopped and worker)
        if worker in self.workers:
            self.judge_data(worker, "in a call")

    def forget_data(self):
        self.excuse(Excuse.DATA_LOST, f"{len(self.flushed)} keys")
        self.flushed.clear()

    # -- the singleton ------------------------------------------------------------------

    async def run_singleton(self, worker):
        self.note(f"{worker} starts the singleton")
        self.checked["runs"] += 1
        for other in self.runners:
            self.judge_second_runner(worker, other)
        self.runners.append(worker)
        try:
            await trio.sleep_forever()
        finally:
            self.runners.remove(worker)
            self.note(f"{worker} ends the singleton")

    def judge_second_runner(self, worker, other):
        text = f"{worker} beside {other}"
        if other.is_paused and other.must_have_stopped:
            self.excuse(Excuse.PAUSED_RUNNER, text)
        else:
            self.forbid("two runners", text)

    def judge_resumed_runners(self):
        """Judge the runners, once a blink has passed since a pause."""
        self.forbid("two runners", len(self.runners) > 1 and f"{self.runners} after a pause")
