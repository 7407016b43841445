"""A host for a single feature, without an engine or a network. The test decides what happens."""

import math
from collections import Counter

import trio

from trio_gossip import Address, Config, Member, MemberState
from trio_gossip._runtime.readiness import Readiness
from trio_gossip._runtime.silences import Silences

LIFE = 100
"""The life of the local member. A peer with a lower one is older."""


class ScriptedEngine:
    """What a feature reads of the engine. ``peers`` has the active ones by name."""

    def __init__(self, address):
        self.local = Member("me", Address(address, 7946), MemberState.ALIVE, 1, life=LIFE)
        self.peers = {}
        self.version = 0
        self.is_isolated = False
        self.is_leaving = False
        self.next_deadline = math.inf
        self.stalled_seconds = 0.0

    @property
    def time(self):
        return trio.current_time()

    @property
    def active(self):
        return 1 + len(self.peers)

    def members(self):
        return [self.local, *self.peers.values()]

    def member(self, name):
        return self.peers.get(name)

    def set_lease(self, *, is_held):
        """Withhold nothing, since no failure is gossiped."""

    def repeat_suspicions(self):
        """Repeat nothing, since nobody is suspected."""

    def add_capability(self, capability):
        """Tell nobody, since the peers are scripted."""


class SilentTransport:
    """A transport on which each address resolves to itself, and a dial never ends."""

    locator = None

    async def resolve(self, address):
        return [address]

    async def open_stream(self, address, name):
        await trio.sleep_forever()


class FeatureHost:
    """The member ``me``, which collects its warnings and counters."""

    def __init__(self, nursery, address="10.0.0.1", **settings):
        self.config = Config.lan(name="me", **settings)
        self.engine = ScriptedEngine(address)
        self.transport = SilentTransport()
        self.nursery = nursery
        self.silences = Silences()
        self.observer = None
        self.harness = None
        self.stopped = False
        self.readiness = Readiness(self)
        self.remarks = []
        self.counters = Counter()

    def turn(self, call, *args, **options):
        call(*args, **options)

    async def check_running(self):
        assert not self.stopped

    def remark(self, remark):
        self.remarks.append(remark.text)

    def bump(self, counter, by=1):
        self.counters[counter] += by
