"""One member under test, whose peers are played by the test."""

import attrs

from tests.services.hosts import Host, Hosts
from tests.services.state.world import START_MS
from trio_gossip.codec._services import FEATURES_SHIFT, LINEAGE_CAPABILITY
from trio_gossip.services._state.commands import StateWrite
from trio_gossip.services._state.records import COUNTER_BITS, Record, Scope, StateLimits
from trio_gossip.services._state.service import State
from trio_gossip.services._state.wire import encode_update

OWN_LIFE = 1000
"""The start time of the member under test. Its peers start later, unless a test says otherwise."""

_FEATURES = LINEAGE_CAPABILITY >> FEATURES_SHIFT


def record(key, value=b"v", *, ms=-1000, writer="b"):
    """Return a record that was written ``ms`` after the start of the member under test."""
    return Record(writer, 1, START_MS + ms, key, (START_MS + ms) << COUNTER_BITS, value)


class ScriptedHost(Host):
    """The host of a member named "me".

    Attributes:
        bare_engines: The peers that have no capabilities.
    """

    def __init__(self, *peers):
        self.world = Hosts()
        super().__init__(self.world, "me")
        self.bare_engines = set()
        self.add("me", life=OWN_LIFE)
        for peer in peers:
            self.add(peer)

    def add(self, name, *, life=OWN_LIFE + 1):
        """Make a member active, without telling the service."""
        self.world.services[name] = self.world.known[name] = None
        self.world.lives[name] = life

    def remove(self, name):
        """Make a member inactive, without telling the service."""
        del self.world.services[name]

    def members(self):
        return tuple(
            attrs.evolve(each, features=0 if each.name in self.bare_engines else _FEATURES)
            for each in super().members()
        )

    @property
    def asked(self):
        """Return the targets of the requests that have no response yet."""
        return [request.target for request in self.world.letters]

    def respond(self, peer, response):
        """Complete the oldest request to a peer with bytes or an exception."""
        request = self.world.letters[self.asked.index(peer)]
        self.world.letters.remove(request)
        request.answered(response)


class ScriptedMember(ScriptedHost):
    """A state service and its host. The wall clock stands still, unless a test sets it."""

    def __init__(self, *peers, **limits):
        super().__init__(*peers)
        self.wall_ms = START_MS
        self.state = State(lambda: self.wall_ms, limits=StateLimits(**limits))
        self.state.attach(self)
        self.plane = self.state.planes[Scope.SHARED]

    def call(self, command):
        self.state.call(command, len(self.world.results))

    def write(self, key, value=b"mine", scope=Scope.SHARED):
        self.call(StateWrite(scope, key, value))

    def hear(self, record, scope=Scope.SHARED):
        """Receive a record by gossip."""
        self.state.news_untrusted(encode_update(scope, record), record.writer)

    def meet(self, name):
        self.add(name)
        self.state.counted(name, True)

    def lose(self, name):
        self.remove(name)
        self.state.counted(name, False)
