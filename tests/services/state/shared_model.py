"""A model of shared keys under clock skew, isolation, long partitions, restarts and full tables.

The model judges a run by what users did, in true time, and not by the implementation's rules.
"""

import random
from types import SimpleNamespace

import attrs

from trio_gossip._model import errors
from trio_gossip.services._state import reconcile, records, wire
from trio_gossip.services._state.shared import SharedStore
from trio_gossip.services._state.store import Store

THIS = SimpleNamespace(
    reconcile=reconcile, errors=errors, store=SharedStore, records=records, wire=wire
)
"""The modules that a member runs. Members exchange only bytes."""

HOUR = 3600
CLOCK_ERRORS = [0, 0, 0, -2 * HOUR, 2 * HOUR, -50, 50, 30 * HOUR]
"""Possible clock errors, in seconds."""


def order(record):
    return record.stamp, *record.dot


@attrs.define(eq=False)
class Life:
    """One process lifetime of a member, with the newest user deletion it has held for each key."""

    version: SimpleNamespace
    keys: Store
    is_new: bool = True
    deleted: dict = attrs.field(factory=dict)

    def shown(self):
        return {record.key: record for record in self.keys.items()}


class SharedModel:
    """A random schedule of operations and faults, in steps of one second.

    Args:
        seed: The seed of the schedule.
        versions: The versions, assigned to members in rotation. Only members of the first version
            are required to keep keys.
        clocks: The probability per step that a clock is changed. One change in five affects all
            clocks.
        limits: Overrides of the :class:`StateLimits` defaults.

    Attributes:
        broken: The guarantees that were violated. ``lost``: no member has a key at the end,
            although it was never deleted, or was set by a member that knew of its last deletion.
            ``early`` and ``late``: a deleted value reappeared, within the tombstone time or after
            it. ``differ``: members have different keys at the end, although all keys would fit.
            ``large``: a table grew to twice its limit.
    """

    def __init__(self, seed, versions=(THIS,), *, clocks=0.03, **limits):
        self.rng = random.Random(seed)
        self.now = 1_800_000_000
        self.names = [f"n{number}" for number in range(self.rng.randint(4, 6))]
        self.versions = {name: versions[at % len(versions)] for at, name in enumerate(self.names)}
        self.judged = self.names[:: len(versions)]
        self.ttl = self.rng.randint(10, 40)
        self.limits = {"tombstone_ms": 1000 * self.ttl, **limits}
        self.clocks, self.wrong = clocks, dict.fromkeys(self.names, 0)
        self.parts = dict.fromkeys(self.names, 0)
        self.lives = {name: self._new_life(name) for name in self.names}
        self.in_flight, self.comparisons = [], []
        self.owed = {}
        """For each key that must survive, the record that must remain or be superseded."""
        self.deletions, self.last_deletion = {}, {}
        self.broken = set()

    def wall(self, name):
        return 1000 * (self.now + self.wrong[name]) + 300 * int(name[1:])

    def _new_life(self, name, **options):
        version = self.versions[name]
        made = version.records
        limits = made.StateLimits(**self.limits)
        gen = made.first_generation(self.wall(name), self.rng)
        how = {"rng": random.Random(gen), "clock": made.HybridClock(60_000), "limits": limits}
        return Life(version, version.store(name, gen, **how, **options))

    def _restart(self, name):
        """Restart a member. Keys that only this member held need not survive."""
        others = self._copies(but=name)
        for key in self.lives[name].shown().keys() & self.owed.keys():
            if name in self.judged and not any(
                key in it and order(it[key]) >= order(self.owed[key]) for it in others
            ):
                del self.owed[key]
        self.lives[name] = self._new_life(name)

    def _copies(self, but):
        """Return the keys that each other judged member shows."""
        return [self.lives[each].shown() for each in self.judged if each != but]

    def _set_clock(self, name, wrong):
        self.wrong[name] = wrong
        self.lives[name].keys.clock.rewind(self.wall(name))
        self.lives[name].keys.on_clock_corrected(self.wall(name))

    def _faults(self):
        rng, name = self.rng, self.rng.choice(self.names)
        chance = rng.random()
        if chance < 0.015:
            self.parts = {each: rng.randint(0, 1) for each in self.names}
        elif chance < 0.035:
            self.parts = dict.fromkeys(self.names, 0)
        elif chance < 0.065:
            self._restart(name)
            if chance < 0.05:  # the restarted member is also isolated
                self.parts[name] = self.now
        if rng.random() < self.clocks:
            wrong = rng.choice(CLOCK_ERRORS)
            for each in self.names if rng.random() < 0.2 else [name]:
                self._set_clock(each, wrong)

    def _write(self):
        rng, name = self.rng, self.rng.choice(self.names)
        life, chance = self.lives[name], rng.random()
        deletable = [key for key in life.shown() if not key.startswith("kept")]
        if chance < 0.05:  # a key that may not have arrived
            deletable = [rng.choice("abc"), f"once{self.now - 1}"]
        if chance < 0.5 and deletable:
            record = life.keys.delete(rng.choice(deletable), now_ms=self.wall(name))
            self.deletions[record.key, order(record)] = self.now
            last = self.last_deletion.get(record.key, order(record))
            self.last_deletion[record.key] = max(last, order(record))
            self.owed.pop(record.key, None)
            self._check(life)
            return
        key = rng.choice([f"kept{rng.randrange(12)}", rng.choice("abc"), f"once{self.now}"])
        try:
            record = life.keys.set(key, b"%d" % rng.getrandbits(30), now_ms=self.wall(name))
        except life.version.errors.LocalProtocolError:
            return
        if name in self.judged and life.deleted.get(key) == self.last_deletion.get(key):
            self.owed[key] = record

    def _broadcast(self, name, updates):
        for record in updates:
            payload = wire.encode_update(records.Scope.SHARED, record)
            for other in self.names:
                if other != name and self.parts[other] == self.parts[name]:
                    self.in_flight += [(other, payload)] * (self.rng.random() < 0.4)

    def _deliver(self):
        in_flight, self.in_flight = self.in_flight, []
        self.rng.shuffle(in_flight)
        for name, payload in in_flight:
            life = self.lives[name]
            if self.rng.random() < 0.3:
                self.in_flight.append((name, payload))
                continue
            _, record = life.version.wire.parse_update_untrusted(payload)
            if life.keys.receive(record, now_ms=self.wall(name)).name == "STORED":
                self._broadcast(name, [record])

    def _open(self, initiator, responder):
        life = self.lives[initiator]
        comparison = life.version.reconcile.Comparison(
            life.keys, is_new=life.is_new, chunk_bytes=1500
        )
        return initiator, responder, life, comparison

    def _move(self, initiator, responder, life, comparison):
        """Exchange one request and its response; return False at the end."""
        if self.lives[initiator] is not life or self.parts[initiator] != self.parts[responder]:
            return False
        other = self.lives[responder]
        response, _ = other.version.reconcile.answer_untrusted(
            other.keys, comparison.request, now_ms=self.wall(responder), chunk_bytes=1500
        )
        comparison.handle_response(response, now_ms=self.wall(initiator))
        life.is_new &= not comparison.is_whole
        return comparison.request is not None

    def _check(self, life):
        for held in life.keys.slots.held.values():
            key, now = held.record.key, order(held.record)
            before = life.deleted.get(key)
            if (key, now) in self.deletions:
                life.deleted[key] = max(now, before or now)
            elif held.record.is_live and before is not None and now < before:
                is_early = self.now - self.deletions[key, before] < self.ttl - 2  # clocks differ
                self.broken.add("early" if is_early else "late")
        if len(life.keys.slots.held) > 2 * life.keys.limits.records:
            self.broken.add("large")

    def _step(self):
        self.now += 1
        self._deliver()
        for name, life in self.lives.items():
            life.keys.collect(now_ms=self.wall(name))
            self._broadcast(name, life.keys.drain_updates())
            self._check(life)

    def run(self, steps=200):
        """Run with faults, let the cluster settle, and return the violated guarantees."""
        for _ in range(steps):
            self._faults()
            for _ in range(self.rng.randint(0, 2)):
                self._write()
            if self.rng.random() < 0.6:
                self.comparisons.append(self._open(*self.rng.sample(self.names, 2)))
            self.comparisons = [
                it for it in self.comparisons if self.rng.random() > 0.05 and self._move(*it)
            ]
            self._step()
        self.calm()
        shown = [life.shown() for life in self.lives.values()]
        anywhere = set().union(*shown)
        if self.owed.keys() - anywhere:
            self.broken.add("lost")
        shown = [self.lives[name].shown() for name in self.judged]
        values = {tuple((key, record.value) for key, record in it.items()) for it in shown}
        if len(values) > 1 and len(anywhere) <= self.limits.get("records", 65_536):
            self.broken.add("differ")
        return self.broken

    def calm(self):
        """Correct all clocks, and reconcile all pairs until nothing changes."""
        self.parts = dict.fromkeys(self.names, 0)
        for name in self.names:
            if self.wrong[name]:
                self._set_clock(name, 0)
        for _ in range(12):
            before = [life.keys.digest for life in self.lives.values()]
            for initiator, life in self.lives.items():
                for responder, other in self.lives.items():
                    if life.keys.digest != other.keys.digest:
                        comparison = self._open(initiator, responder)
                        while self._move(*comparison):
                            pass
            self._step()
            if before == [life.keys.digest for life in self.lives.values()] and not self.in_flight:
                break
