"""The actions of ``bench_scale.py``, which every process derives from the seed."""

from __future__ import annotations

import random
from collections import defaultdict
from typing import NamedTuple

PER_HOST = 16
WAVES = 8
WAVE_SECONDS = 1.5
SECONDS = {"start": 3.0, "crash": 4.0, "rolling": WAVES * WAVE_SECONDS + 2}


class Action(NamedTuple):
    """A call of a method of one member's worker, ``at`` seconds into a phase."""

    at: float
    member: int
    method: str
    arguments: tuple


class Script:
    """Who is in which room, and what happens in each phase."""

    def __init__(self, size, workloads, options):
        self.size = size
        self.workloads = workloads
        self.rng = random.Random(options.seed)
        self.rate = options.rate
        self.room_count = {"chat": options.rooms, "presence": size * 100 * 2 // 7}
        self.users = {kind: [[] for _ in range(size)] for kind in self.room_count}
        self.inside = defaultdict(list)
        rng = self.rng
        if "chat" in workloads:
            for room in range(options.rooms):
                for _ in range(rng.randint(2, 5)):
                    self.users["chat"][member := rng.randrange(size)].append(room)
                    self.inside[room].append(member)
        if "presence" in workloads:
            for rooms in self.users["presence"]:
                rooms += [rng.randrange(self.room_count["presence"]) for _ in range(100)]

    def _times(self, rate, seconds):
        return sorted(self.rng.uniform(0, seconds) for _ in range(round(rate * seconds)))

    def actions(self, seconds):
        rng = self.rng
        size = self.size
        found = []
        for kind in ("chat", "presence"):
            for at in self._times(size, seconds - 0.05) if kind in self.workloads else ():
                member = rng.randrange(size)
                if not (rooms := self.users[kind][member]):
                    continue
                user = rng.randrange(len(rooms))
                room = rng.randrange(self.room_count[kind])
                before = rooms[user]
                rooms[user] = room
                found.append(Action(at, member, f"move_{kind}", (user, room)))
                if kind == "chat":
                    greeter = rng.choice(self.inside[room] or range(size))
                    self.inside[before].remove(member)
                    self.inside[room].append(member)
                    found.append(Action(at + 0.05, greeter, "publish", (f"group/{room}",)))
                    later = rng.uniform(at, seconds)
                    found.append(Action(later, member, "publish", (f"group/{rng.choice(rooms)}",)))
        topics = {
            "chat": (0.4 * size, [("group/", self.room_count["chat"]), ("process/", size)]),
            "cache": (self.rate, [("cache/", 1)]),
            "fanout": (2 * size, [("fanout/", 1)]),
        }
        for kind, (rate, choices) in topics.items():
            for at in self._times(rate, seconds) if kind in self.workloads else ():
                prefix, number = rng.choice(choices)
                found.append(
                    Action(
                        at, rng.randrange(size), "publish", (f"{prefix}{rng.randrange(number)}",)
                    )
                )
        for at in self._times(10 * size, seconds) if "calls" in self.workloads else ():
            key = rng.choice([None, f"key{rng.randrange(10**6)}"])
            found.append(Action(at, rng.randrange(size), "call", (key,)))
        if "calls" in self.workloads:
            found += [Action(0.1, member, "call", ("hot",)) for member in range(size)]
        return sorted(found, key=lambda action: action.at)
