"""A sans-IO cluster for the jobs service: an event heap, faulty links and an abstract detector.

The detector has the default profile's timing, but sends nothing. That makes a history fast.
"""

import heapq
import itertools
import math
import random
from collections import defaultdict
from functools import partial

EPOCH = 1_700_000_000
TICK = 0.5
"""Seconds between two looks of a member's detector."""

SUSPECT_SECONDS, SILENT_SECONDS, STALLED_SECONDS = 1.0, 4.0, 10.0
ISOLATED_SECONDS = 24.0
"""Seconds for which a member that reaches none of several peers suspects nobody."""


class World:
    """The time, the processes and the network between them.

    Attributes:
        cuts: The pairs of source and target between which nothing passes.
        walled: The hosts that can only accept connections.
        unplugged: The hosts that can tell that they have no link.
        ahead: The error of each host's wall clock, in seconds.
        disks: The store of each host, or None if the members have no store.
    """

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.now = 0.0
        self.processes = {}
        self.cuts, self.walled, self.loss = set(), set(), 0.0
        self.unplugged = set()
        self.ahead = defaultdict(float)
        self.disks, self.messages = None, 0
        self.lives = itertools.count(1)
        self._heap, self._order = [], itertools.count()
        self._groups = None

    def after(self, seconds, process, function):
        """Call a function in a process, unless that has ended by then."""
        heapq.heappush(self._heap, (self.now + seconds, next(self._order), process, function))

    def run_for(self, seconds):
        end, heap = self.now + seconds, self._heap
        while heap and heap[0][0] <= end:
            self.now, _, process, function = heapq.heappop(heap)
            if process.is_paused:
                process.backlog.append(function)
            elif process.is_alive:
                function()
        self.now = end

    def latency(self):
        return self.rng.uniform(0.0002, 0.003)

    def passes(self, source, target):
        if source in self.unplugged or target in self.unplugged:
            return False
        return source not in self.walled and (source, target) not in self.cuts

    def connects(self, source, target):
        return self.passes(source, target) and (target, source) not in self.cuts

    def changed(self):
        """Note a change of the links or the processes."""
        self._groups = None

    def group_of(self, process):
        """Return the running processes whose gossip reaches a process, directly or not."""
        if self._groups is None:
            running = [each for each in self.processes.values() if not each.is_paused]
            self._groups = {each: {each} for each in running}
            for one, other in itertools.permutations(running, 2):
                if self.connects(one.name, other.name):
                    group = self._groups[one] | self._groups[other]
                    self._groups.update(dict.fromkeys(group, group))
        return self._groups.get(process, {process})


class Process:
    """One process of a member: the host of its jobs service, and its view of the membership.

    Attributes:
        view: The processes that it counts as members, by name.
        woke_at: The time at which its last pause ended.
    """

    room = fill_room = 1000

    def __init__(self, world, name, build, tags):
        self.world, self.name, self.build, self.tags = world, name, build, tags
        self.life, self.rng = next(world.lives), world.rng
        self.is_alive, self.is_paused, self.backlog = True, False, []
        self.woke_at = self.unhung_at = -math.inf
        self.is_hung = False
        self.view, self.suspects = {name: self}, set()
        self.is_isolated = False
        self.program = None
        self._missed_since, self._deadline = {}, math.inf
        world.processes[name] = self
        world.changed()
        world.after(self.rng.uniform(0, TICK), self, self._detect)

    def wall_us(self):
        return round(1e6 * (EPOCH + self.world.now + self.world.ahead[self.name]))

    # -- faults ---------------------------------------------------------------------------

    def pause(self):
        self.is_paused = True
        self.world.changed()

    def resume(self):
        self.is_paused, self.woke_at = False, self.world.now
        self._missed_since.clear()
        self.world.changed()
        for function in self.backlog:
            self.world.after(self.rng.uniform(0, 0.001), self, function)
        self.backlog.clear()

    def end(self):
        """Exit. The members that it can reach notice within a tenth of a second."""
        world = self.world
        for other in sorted(world.group_of(self) - {self}, key=lambda each: each.name):
            world.after(self.rng.uniform(0.001, 0.1), other, partial(other.drop, self))
        self.is_alive = self.is_paused = False
        del world.processes[self.name]
        world.changed()
        self.program.killed()

    # -- membership -----------------------------------------------------------------------

    def join(self, seed, *, learns_suspects=True):
        unknown = () if learns_suspects else seed.suspects
        self.view.update({k: v for k, v in seed.view.items() if v not in unknown} | self.view)
        seed.view[self.name] = self
        seed.program.members_changed()
        self.program.members_changed()

    def drop(self, other):
        if self.view.get(other.name) is other:
            del self.view[other.name]
            self.program.members_changed(has_ended=other.name)

    def _detect(self):
        world = self.world
        world.after(TICK, self, self._detect)
        group = world.group_of(self)
        for name in world.walled & self.view.keys() - {self.name}:
            if self.rng.random() < TICK / len(self.view):
                self.program.probed_by_stream(name)
        is_calm = not (self._missed_since or self.suspects or self.is_isolated)
        if is_calm and group == set(self.view.values()):
            return
        before = dict(self.view), set(self.suspects), self.is_isolated
        for other in world.processes.values():
            if other in group:
                self.view[other.name] = other
                self._missed_since.pop(other, None)
        self.suspects.clear()
        self.is_isolated = False
        responding = []
        for other in [each for each in self.view.values() if each not in group]:
            missed = world.now - self._missed_since.setdefault(other, world.now)
            if len(group) == 1 and len(before[0]) > 2:
                self.is_isolated |= missed >= 2 * SUSPECT_SECONDS
                missed -= ISOLATED_SECONDS
            is_known_gone = not other.is_alive and any(
                other not in each.view.values() for each in group
            )
            if is_known_gone or missed >= (STALLED_SECONDS if other.is_paused else SILENT_SECONDS):
                if is_known_gone or self.host_responds(other.name):
                    responding.append(other)
                del self.view[other.name]
            elif missed >= SUSPECT_SECONDS:
                self.suspects.add(other)
        members = set(self.view.values())
        self._missed_since = {k: v for k, v in self._missed_since.items() if k in members}
        if before != (self.view, self.suspects, self.is_isolated):
            self.program.members_changed()
        for other in responding:
            self.program.member_failed(self.member(other), has_ended=not other.is_alive)

    def host_responds(self, name):
        """Return whether a member is paused or has ended, and its host can be reached."""
        other = self.view.get(name)
        if other is None:  # the engine has no evidence of a member that it has removed
            return False
        return (other.is_paused or not other.is_alive) and self.world.connects(self.name, name)

    def member(self, other):
        return self.build.member(other, is_suspect=other in self.suspects)

    # -- the service's host ---------------------------------------------------------------

    @property
    def now(self):
        return self.world.now

    def find(self, name):
        return self.member(self.view[name]) if name in self.view else None

    def _target(self, name):
        if name not in self.view:
            raise self.build.LocalProtocolError(name)
        return self.world.processes.get(name)

    def send(self, name, payload):
        world, target = self.world, self._target(name)
        assert len(payload) <= self.room
        if target and world.passes(self.name, name) and self.rng.random() >= world.loss:
            receive = partial(target.program.service.news_untrusted, payload, self.name)
            world.after(world.latency(), target, receive)

    def request(self, name, payload, answered):
        world, target, pending = self.world, self._target(name), [answered]

        def end(response):
            if pending:
                pending.pop()(response)

        def answer():
            try:
                response = target.program.service.answer_untrusted(payload, self.name)
            except ValueError as error:
                response = error
            world.after(world.latency(), self, partial(end, response))

        world.after(5.0, self, partial(end, TimeoutError()))
        if target and world.connects(self.name, name):
            world.after(3 * world.latency(), target, answer)

    def set_deadline(self, at):
        if at != self._deadline:
            self._deadline = at
            if at < math.inf:
                self.world.after(max(at - self.now, 0.0), self, partial(self._timeout, at))

    def _timeout(self, at):
        if at == self._deadline:
            self._deadline = math.inf
            self.program.service.handle_timeout()

    def complete(self, token):
        pass

    def bump(self, counter):
        self.world.messages += counter == "job_message"
