"""Runs with a single checker, and strangers that mislead a member."""

from __future__ import annotations

from trio_gossip._model.addresses import Address
from trio_gossip._model.config.settings import Config
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import IndirectPing, Ping
from trio_gossip.testing.checkers.base import Findings
from trio_gossip.testing.checkers.catalogue import attach
from trio_gossip.testing.checkers.delivery import sealed
from trio_gossip.testing.simulation.simulation import Simulation

MOVED = Address("h-e", 9000)
STRANGER = Address("stranger", 7946)
EXCUSED_SECONDS = 60.0
CALM_SECONDS = 115.0


class Story:
    """The scenario shared by all checker tests: ten members with varied traffic and faults.

    ``attached`` holds the observing checkers. A test can continue the run through ``simulation``.
    """

    def __init__(
        self, *checkers, seed=1, names="abcdefghij", detector="evidence", profile="lan", **faults
    ):
        self.detector = detector
        self.preset = getattr(Config, profile)
        self.findings = Findings()
        self.simulation = Simulation(seed, **faults)
        self.attached = attach(self.simulation, self.findings, checkers)
        self.names = names

    def start(self, name, **options):
        config = self.preset(name=name, detector=self.detector)
        return self.simulation.start(name, config=config, **options)

    def form(self):
        simulation = self.simulation
        for name in self.names:
            self.start(name)
            if name != self.names[0]:
                simulation.join(name, self.names[0])
            simulation.run(0.1)
        simulation.run(2.0)

    def early(self):
        """Start a member just before the seed that it joins."""
        simulation = self.simulation
        self.start("b")
        simulation.join("b", Address("h-a", 7946))
        simulation.run(0.3)
        self.start("a")
        simulation.run(5.0)

    def work(self):
        """Send messages, change metadata, and pause a member too briefly for it to fail."""
        simulation = self.simulation
        simulation.links.change(loss=0.05, duplicate=0.1, reorder=0.1)
        simulation.run(9.0)
        for number, name in enumerate("abcab"):
            simulation.do(name, "broadcast", sealed(b"to all %d" % number, 60))
        simulation.write("a", "load", b"0.5")
        simulation.write("b", "leader", b"b", shared=True)
        simulation.write("b", "kept", b"v", shared=True)
        simulation.command("b", "send_reliable", "c", b"x" * 100_000)
        simulation.command("b", "ping", "a")
        simulation.pause("c")
        simulation.run(1.2)
        simulation.resume("c")
        simulation.do("d", "update_meta", b"other")
        simulation.write("a", "load", b"0.7")
        simulation.write("b", "leader", None, shared=True)
        simulation.run(10.0)

    def flood(self):
        """Queue more updates and broadcasts than fit in a packet, for several gossip rounds."""
        for name in self.names:
            self.simulation.do(name, "update_meta", b"m" * 500)
        for number in range(60):
            self.simulation.do("a", "broadcast", sealed(b"%d" % number, 400))
        self.simulation.run(10.0)

    def notes(self):
        """Write state while the membership and application queues are busy."""
        for number in range(8):
            for name in self.names:
                self.simulation.write(name, f"{number}", b"v" * 300)
        self.flood()

    def letters(self):
        """Send broadcasts that are too large for a packet."""
        for name in "abc":
            self.simulation.do(name, "broadcast", sealed(b"letter", 5000))
        self.simulation.run(1.0)

    def ends(self):
        """Run a crash, a leave, and a restart at a new address before the crash is detected."""
        simulation = self.simulation
        simulation.crash("e")
        simulation.leave("f")
        simulation.run(2.0)
        self.start("e", address=MOVED)
        simulation.join("e", "a")
        simulation.run(5.0)
        simulation.crash("g")
        simulation.run(25.0)

    def isolate(self, name="h", seconds=30.0):
        """Isolate one member until the others have declared it failed."""
        self._cut(name, self.names, seconds)

    def deafen(self, name="h", seconds=40.0):
        """Drop only a member's inbound traffic, for longer than the others gossip about it."""
        others = [other for other in self.names if other != name]
        self.simulation.links.cut([(other, name) for other in others])
        self.simulation.run(seconds)
        self.simulation.links.heal()

    def split(self, seconds=60.0):
        """Partition the cluster into halves until each has declared the other failed."""
        self._cut(self.names[::2], self.names[1::2], seconds)

    def _cut(self, ours, theirs, seconds):
        simulation = self.simulation
        simulation.excuses.excuse(None, simulation.now + seconds + EXCUSED_SECONDS)
        pairs = [pair for one in ours for two in theirs for pair in ((one, two), (two, one))]
        simulation.links.cut(pairs)
        simulation.run(seconds)
        simulation.links.mend(pairs)

    def lone(self, name="k"):
        """Start a member whose join fails, so that it stays isolated until it retries."""
        simulation = self.simulation
        simulation.links.change(dial_refuse=1.0)
        self.start(name)
        simulation.join(name, self.names[0])
        simulation.run(1.0)
        simulation.links.change(dial_refuse=0.0)

    def settle(self, seconds=CALM_SECONDS):
        self.simulation.links.change(loss=0.0, duplicate=0.0, reorder=0.0)
        self.attached.calm()
        self.simulation.run(seconds)
        self.attached.finish()

    def play(self):
        self.form()
        self.work()
        self.flood()
        self.letters()
        self.ends()
        self.isolate()
        self.split()
        self.lone()
        self.settle()
        return self.findings


def ask_as_a_stranger(simulation, name):
    """Inject a ping from an unknown peer. The ack must be no larger than the ping."""
    codec = NativeCodec()
    packet = codec.pack([codec.encode(Ping(1, name, "nobody"))])
    simulation.inject(name, packet, STRANGER)


def ask_misled(simulation, requester, intermediary, target):
    """Inject a ping-req that has the wrong address for its target."""
    codec = NativeCodec()
    request = IndirectPing(1, target, MOVED, requester, 500)
    source = simulation.processes[requester].address
    simulation.inject(intermediary, codec.pack([codec.encode(request)]), source)
    simulation.run(2.0)
