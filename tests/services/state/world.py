"""Several ``State`` services in one place."""

from tests.services.hosts import Hosts
from trio_gossip.services._state.records import Scope, StateLimits
from trio_gossip.services._state.service import State, StateWrite

START_MS = 1_000_000_000_000


class StateWorld(Hosts):
    """Members, what each was shown, and calls to look into them."""

    def __init__(self, names="ab", **limits):
        super().__init__()
        self.shown = []
        self.limits = StateLimits(**limits)
        self.known = dict.fromkeys(names)
        for name in names:
            self.add(name)

    def add(self, name):
        state = State(
            lambda: START_MS + int(1000 * self.now),
            shown=lambda *change: self.shown.append((name, *change)),
            limits=self.limits,
        )
        self.attach(name, state)

    def write(self, name, key, value, scope=Scope.STATE):
        token = len(self.results) + 1
        self.services[name].call(StateWrite(scope, key, value), token)
        return self.results[token][0]

    def gossip(self, source, *targets):
        """Tell the targets all that the source has queued, once."""
        told, self.hosts[source].told = self.hosts[source].told, {}
        for payload in told.values():
            for target in targets:
                self.services[target].news_untrusted(payload, source)

    def start_reconcile(self, asker, giver, scope=Scope.STATE):
        """Begin an exchange; returns a list for whether it found anything, when it has ended."""
        found = []
        self.plane(asker, scope).reconcile(giver, found.append)
        return found

    def exchange_all(self, asker, giver, scope=Scope.STATE):
        """A whole exchange, and whatever it brings about; returns how many requests that took."""
        self.start_reconcile(asker, giver, scope)
        return self.settle()

    def replica(self, name, scope=Scope.STATE):
        return self.services[name].replica(scope)

    def get(self, name, key, owner="a", scope=Scope.STATE):
        record = self.replica(name, scope).get(("" if scope is Scope.SHARED else owner, key))
        return None if record is None else record.value

    def plane(self, name, scope=Scope.STATE):
        return self.services[name].planes[scope]
