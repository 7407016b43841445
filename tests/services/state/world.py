"""Several ``State`` services on fake hosts."""

from tests.clocks import START
from tests.services.hosts import Hosts
from trio_gossip.services._state.commands import StateWrite
from trio_gossip.services._state.records import Scope, StateLimits
from trio_gossip.services._state.service import State

START_MS = 1_000_000_000_000


class StateWorld(Hosts):
    """Members, the changes reported to each of them, and helpers to inspect them."""

    def __init__(self, names="ab", **limits):
        super().__init__()
        self.shown = []
        self.limits = StateLimits(**limits)
        self.known = dict.fromkeys(names)
        for name in names:
            self.add(name)

    def add(self, name):
        state = State(
            lambda: START_MS + int(1000 * (self.now - START)),
            shown=lambda *change: self.shown.append((name, *change)),
            limits=self.limits,
        )
        self.attach(name, state)

    def write(self, name, key, value, scope=Scope.STATE):
        token = len(self.results) + 1
        self.services[name].call(StateWrite(scope, key, value), token)
        return self.results[token][0]

    def gossip(self, source, *targets):
        """Deliver everything that ``source`` has queued to each of ``targets``, once."""
        queued, self.hosts[source].broadcasts = self.hosts[source].broadcasts, {}
        for payload in queued.values():
            for target in targets:
                self.services[target].news_untrusted(payload, source)

    def start_reconcile(self, initiator, responder, scope=Scope.STATE):
        """Start a reconciliation; return a list that receives whether it found differences."""
        found = []
        self.plane(initiator, scope).reconcile(responder, found.append)
        return found

    def exchange_all(self, initiator, responder, scope=Scope.STATE):
        """Run a reconciliation and its follow-ups to the end; return the number of requests."""
        self.start_reconcile(initiator, responder, scope)
        return self.settle()

    def replica(self, name, scope=Scope.STATE):
        return self.services[name].replica(scope)

    def get(self, name, key, owner="a", scope=Scope.STATE):
        record = self.replica(name, scope).get(("" if scope is Scope.SHARED else owner, key))
        return None if record is None else record.value

    def plane(self, name, scope=Scope.STATE):
        return self.services[name].planes[scope]
