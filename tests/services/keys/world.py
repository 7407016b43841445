"""Several ``Keys`` services on fake hosts, each with a keyring that tests can inspect."""

from tests.services.hosts import Hosts
from trio_gossip.services._keys.service import KeyCommand, Keys
from trio_gossip.services._keys.wire import KeyOperation

OLD, NEW, OTHER = b"o" * 16, b"n" * 16, b"x" * 16
"""Three secret keys."""

LIST, INSTALL, USE, REMOVE = KeyOperation

KEYS_MAX = 3
"""Maximum number of keys in a fake keyring."""


def id_of(secret):
    return secret[:4]


class Ring:
    """A fake ``KeyStore``."""

    def __init__(self, *secrets):
        self.keys = [id_of(secret) for secret in secrets]
        self.leaked = []
        self.reason = ""
        self.broken = ""
        self.disk = ""

    def unsaved(self):
        return self.disk

    def save_again(self):
        pass

    def ids(self):
        return tuple(self.keys)

    def identify(self, secret):
        if len(secret) != 16:
            raise ValueError("a key has 16 bytes")
        return id_of(secret)

    def fault(self):
        return self.reason

    def check_install(self, key_id):
        if len(self.keys) >= KEYS_MAX:
            raise ValueError("its keyring is full")

    def install(self, secret):
        self._break()
        if id_of(secret) not in self.keys:
            self.check_install(id_of(secret))
            self.keys.append(id_of(secret))

    def use(self, key_id):
        self._break()
        if key_id not in self.keys:
            raise ValueError("not installed")
        self.keys.remove(key_id)
        self.keys.insert(0, key_id)

    def remove(self, key_id, *, leaked):
        self._break()
        if key_id == self.keys[0]:
            raise ValueError("the primary key")
        if key_id in self.keys:
            self.keys.remove(key_id)
        if leaked:
            self.leaked.append(key_id)

    def _break(self):
        if self.broken:
            raise ValueError(self.broken)


class KeyWorld(Hosts):
    """Members whose keyrings start with the same keys."""

    def __init__(self, names="abc", *secrets):
        super().__init__()
        self.rings = {}
        self._tokens = 0
        for name in names:
            self.add(name, *(secrets or (OLD,)))

    def add(self, name, *secrets):
        self.rings[name] = Ring(*secrets)
        self.attach(name, Keys(self.rings[name]))

    def start_operation(self, name, operation, key=b"", **more):
        """Start a key operation on member ``name``, and return its token."""
        if operation in (USE, REMOVE):
            key = id_of(key)
        self._tokens += 1
        self.services[name].call(KeyCommand(operation, key, **more), self._tokens)
        return self._tokens

    def run(self, name, operation, key=b"", **more):
        """Run a key operation to completion, and return its report or raise its error."""
        token = self.start_operation(name, operation, key, **more)
        self.settle()
        return self.report(token)

    def report(self, token):
        result, error = self.results[token]
        if error is not None:
            raise error
        return result

    def error(self, token):
        return self.results[token][1]

    def rings_are(self, *secrets):
        """Return whether all keyrings hold exactly these keys, with the first as primary."""
        wanted = [id_of(secret) for secret in secrets]
        rings = [self.rings[name].keys for name in self.services]
        return all(ring[0] == wanted[0] and sorted(ring) == sorted(wanted) for ring in rings)
