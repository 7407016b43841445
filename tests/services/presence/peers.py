"""Presence services on fake hosts, whose messages the test delivers explicitly."""

import attrs

from tests.services.hosts import Hosts
from trio_gossip.codec._services import PRESENCE_CAPABILITY
from trio_gossip.services._hints.service import Hints
from trio_gossip.services._presence.service import Presence

VERSIONS = bytes((1, 1 | PRESENCE_CAPABILITY, 1, 0, 0, 0))


class Peers(Hosts):
    """Members that all run the presence service.

    Attributes:
        hides_lives: If true, members have no ``life``, as when a claim had no room for it.
    """

    def __init__(self, *names):
        super().__init__()
        self.hides_lives = False
        for name in names:
            self.start(name)

    def __getitem__(self, name):
        return self.services[name]

    def start(self, name):
        """Start a member, or restart it without notifying the others."""
        self.lives[name] = self.lives.get(name, 0) + 1
        self.attach(name, Presence(lambda room: None, hints := Hints(None), ()))
        host = self.hosts[name]
        hints.attach(host)
        plain = host.members
        host.members = lambda: tuple(
            attrs.evolve(
                each,
                versions=VERSIONS,
                life=0 if self.hides_lives and each.name != name else each.life,
            )
            for each in plain()
        )

    def enter(self, name, who, value=b""):
        entry_id = self[name].enter("room", who, value)
        self[name].schedule()
        return entry_id

    def leave(self, name, entry_id):
        self[name].leave(entry_id)
        self[name].schedule()

    def listed(self, name):
        return [each.who for each in self[name].rooms.list("room")]

    def tick(self, seconds):
        """Advance the clock, run the timers that are due, and return the datagrams sent."""
        self.now += seconds
        datagrams = []
        for name, host in self.hosts.items():
            if host.deadline <= self.now:
                host.deadline = float("inf")
                self.services[name].handle_timeout()
                assert host.deadline > self.now, "the service would spin"
            datagrams += [(name, target, payload) for target, payload in host.sent]
            host.sent.clear()
        return datagrams

    def receive(self, source, target, payload):
        self.services[target].news_untrusted(payload, source)

    def run(self, seconds, *, datagrams=True, streams=True, step=0.025):
        """Advance the clock, and deliver or drop each kind of message."""
        for _ in range(round(seconds / step)):
            for datagram in self.tick(step):
                if datagrams:
                    self.receive(*datagram)
            while self.letters:
                if streams:
                    self.deliver()
                else:
                    self.letters.popleft().answered(OSError("no streams"))
