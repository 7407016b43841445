"""Hints services on fake hosts, enough of them for rounds."""

import attrs

from tests.services.hosts import Hosts
from trio_gossip.codec._services import FEATURES_SHIFT, HINTS_CAPABILITY
from trio_gossip.services._hints.service import SMALL_CLUSTER_MAX, Hints
from trio_gossip.services._hints.wire import KeyKind


class Hurried(list):
    """A sender that records whom it is told to hurry to."""

    def hurry(self, names):
        self.extend(names)

    def hurry_all(self):
        self.append("all")


class Homes(Hosts):
    """Members ``m0``, ``m1`` and so on, which rank in that order for every key.

    Attributes:
        bare: The bare engines, which lack the capability.
    """

    def __init__(self, size=SMALL_CLUSTER_MAX + 1):
        super().__init__()
        self.bare, self.hurried = set(), {}
        names = [f"m{number}" for number in range(size)]
        for name in names:
            self.attach(name, hints := Hints(lambda _, count: names[:count]))
            self.hurried[name] = hints.senders[KeyKind.TOPIC] = Hurried()
            self.hosts[name].find = self._find
        self._members = {each.name: each for each in self.hosts["m0"].members()}

    def _find(self, name):
        features = 0 if name in self.bare else HINTS_CAPABILITY >> FEATURES_SHIFT
        member = self._members.get(name)
        return member and attrs.evolve(member, features=features)

    def hint(self, name, roles, *keys, kind=KeyKind.TOPIC):
        """Send hints, deliver all datagrams that follow, and return their number."""
        self.services[name].send(kind, dict.fromkeys(keys, roles))
        return self.settle()

    def settle(self):
        count = 0
        while host := next((each for each in self.hosts.values() if each.sent), None):
            target, payload = host.sent.pop(0)
            count += 1
            if target not in self.dead:
                self.services[target].news_untrusted(payload, host.name)
        return count
