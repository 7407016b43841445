"""The removal of keys that the cluster has removed while this member was absent.

A member that is stopped, paused or cut off during a removal returns with the key. Its cluster
accepts it, and it would admit anybody who has that key. So a member with more than one key asks
peers for their removals: when one appears, after an accusation, and after a full push/pull
exchange, which can be the only sign of an absence during which the peers have forgotten it.

A peer must name the key as removed, with no grace left. That it lacks the key proves nothing,
because it may never have been given it. ``inheritance`` keeps a removal known while the peers are
replaced.
"""

from __future__ import annotations

import math
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.codec import DecodeError
from trio_gossip.services._keys.inheritance import WITNESSES, Elders, Inheritance
from trio_gossip.services._keys.wire import (
    KeyOperation,
    KeyPhase,
    KeyRequest,
    Removal,
    decode_removals_untrusted,
    encode_request,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.keystore import KeyStore
    from trio_gossip.engine._service import Host

PEERS_MAX: Final = 8
"""Maximum number of peers that wait to be asked. A further one replaces the one that was added
first, other than an elder. Any peer that took part in a removal can name it.
"""

SPREAD_SECONDS: Final = 0.02
"""Seconds for each active member over which requests are spread, so that a newcomer is not asked by
all members at once.
"""

RETRY_SECONDS: Final = 0.5
"""Seconds before a request that has failed is repeated. They double with each attempt. A peer
refuses requests until it has learnt of this member's return.
"""

ATTEMPTS_MAX: Final = 10
"""Maximum number of attempts to ask a peer. After that, the next contact leads to a new request."""

_REQUEST: Final = encode_request(KeyRequest(KeyOperation.LIST, KeyPhase.CHECK, leaked=True))


class _Inquiry(NamedTuple):
    due: float
    attempt: int


class Leftovers:
    """The record of when keys were installed and removed, and its comparison with peers.

    Args:
        changed: Called after a key has been removed, or :attr:`deadline` has changed.
    """

    def __init__(self, host: Host, store: KeyStore, changed: Callable[[], None]) -> None:
        self._host = host
        self._store = store
        self._changed = changed
        # Only a store that remembers its earlier keys has these methods.
        self._superseded: Callable[[], set[bytes]] = getattr(store, "superseded", set[bytes])
        self._removed: Callable[[], dict[bytes, float]] = getattr(
            store, "removed", dict[bytes, float]
        )
        self._first_contact = math.inf
        self._changed_at: dict[bytes, float] = {}
        """When each key was last installed or removed, if this process knows that."""
        self._installed_again: set[bytes] = set()
        self._inquiries: dict[str, _Inquiry] = {}
        self._elders = Elders()
        self._candidates: list[str] = []
        """Possible elders. They wait a turn, since a return is reported before its new life."""
        self._inheritance = Inheritance()

    @property
    def deadline(self) -> float:
        """Return when :meth:`ask_due` has to be called next."""
        if self._candidates:
            return self._host.now  # a deployment may stop an elder as soon as this member runs
        return min((inquiry.due for inquiry in self._inquiries.values()), default=math.inf)

    def expect_install(self, key_id: bytes) -> None:
        """Record whether a key that is about to be installed has been given up before."""
        if key_id in self._removed() or key_id in self._superseded():
            self._installed_again.add(key_id)

    def note_change(self, key_id: bytes, at: float | None) -> None:
        """Record that a key was installed or removed at this time, or at an unknown one."""
        self._inheritance.discard(self._store.ids())
        known = {*self._store.ids(), *self._removed()}
        self._installed_again &= known
        self._changed_at = {each: when for each, when in self._changed_at.items() if each in known}
        if at is None:
            self._changed_at.pop(key_id, None)
        else:
            self._changed_at[key_id] = at

    def removals(self) -> list[Removal]:
        """Return what this member tells a peer about removed keys, with the oldest first."""
        now = self._host.now
        self._inheritance.discard(self._store.ids())  # a fetched keyring may have brought one back
        removals = self._inheritance.removals(now)
        for key_id, grace in self._removed().items():
            if key_id in self._changed_at:
                removals[key_id] = Removal(key_id, grace, now - self._changed_at[key_id])
            else:  # the key file has no times, and may be older than what the peers know
                removals.setdefault(key_id, Removal(key_id, grace, None))
        # A response has room only for the last ones.
        return sorted(removals.values(), key=_age, reverse=True)

    def contact_began(self, peer: str) -> None:
        """Plan to ask a peer that may have seen a removal without this member."""
        self._first_contact = min(self._first_contact, self._host.now)
        if self._has_spare_keys():
            self._plan(peer, self._host.rng.uniform(0.0, SPREAD_SECONDS * self._host.active))
        self._consider([peer])

    def returned(self) -> None:
        """Plan to ask some peers, because they may have taken this member for failed."""
        self._elders = Elders()
        peers = self._peers()
        self._consider(peers)
        if self._has_spare_keys():
            for peer in self._host.rng.sample(peers, min(len(peers), WITNESSES)):
                self.contact_began(peer)

    def ask_due(self, now: float) -> None:
        """Send the requests that are due at ``now``."""
        self._choose_elders()
        for peer, inquiry in list(self._inquiries.items()):
            if inquiry.due <= now:
                self._inquiries.pop(peer, None)
                self._ask(peer, inquiry.attempt)

    def _has_spare_keys(self) -> bool:
        return len(self._store.ids()) > 1

    def _peers(self) -> list[str]:
        return [member.name for member in self._host.members() if member.name != self._host.name]

    def _life_of(self, peer: str) -> int | None:
        member = self._host.find(peer)
        return member.life if member is not None and member.is_active else None

    def _consider(self, peers: list[str]) -> None:
        self._candidates += peers
        self._changed()

    def _choose_elders(self) -> None:
        lives = [(self._life_of(peer), peer) for peer in self._candidates]
        self._candidates.clear()
        for life, peer in sorted((life, peer) for life, peer in lives if life is not None):
            if self._elders.admit(peer, life):
                self._plan(peer, 0.0)

    def _plan(self, peer: str, delay: float, attempt: int = 1) -> None:
        self._inquiries[peer] = _Inquiry(self._host.now + delay, attempt)
        if len(self._inquiries) > PEERS_MAX:
            del self._inquiries[next(name for name in self._inquiries if name not in self._elders)]
        self._changed()

    def _ask(self, peer: str, attempt: int) -> None:
        host = self._host
        peers = self._peers()
        if self._elders.is_gone(peer, self._life_of(peer)):
            self._elders.dismiss(peer)
            self._consider(peers)
        if not peers or not (peer in self._elders or self._has_spare_keys()):
            return
        if peer not in peers:  # it may have left during a grace period
            peer = host.rng.choice(peers)
        try:
            host.request(peer, _REQUEST, partial(self._on_response, peer, attempt, host.now))
        except LocalProtocolError:
            self._retry(peer, attempt)

    def _retry(self, peer: str, attempt: int) -> None:
        if attempt < ATTEMPTS_MAX:
            self._plan(peer, RETRY_SECONDS * 2 ** (attempt - 1), attempt + 1)
        else:
            self._elders.dismiss(peer)

    def _on_response(
        self, peer: str, attempt: int, asked_at: float, response: bytes | Exception
    ) -> None:
        if isinstance(response, Exception):
            self._retry(peer, attempt)
            return
        try:
            removals = decode_removals_untrusted(response)
        except DecodeError:
            return
        # An installed key may have been put back on purpose. If not, it is removed below.
        installed = self._store.ids()
        self._inheritance.add((each for each in removals if each.key_id not in installed), asked_at)
        graces: list[float] = []
        for removal in removals:
            removed_at = None if removal.age is None else asked_at - removal.age
            if not self._has_missed(removal.key_id, removed_at):
                continue
            if removal.grace > 0.0:
                graces.append(removal.grace)
            else:
                self._store.remove(removal.key_id, leaked=True)
                self.note_change(removal.key_id, removed_at)
                self._changed()
        if graces:
            self._plan(peer, min(graces))

    def _has_missed(self, key_id: bytes, removed_at: float | None) -> bool:
        """Return whether a peer's removal applies here, where the key may have been added again."""
        if key_id not in self._store.ids()[1:]:
            return False
        if key_id in self._superseded() and key_id not in self._installed_again:
            return True  # no times are compared, since the clock stops while a host is suspended
        if removed_at is None:  # the peer has restarted since
            return False
        # A key from the start may have been put back by a deployment.
        return removed_at > self._changed_at.get(key_id, self._first_contact)


def _age(removal: Removal) -> float:
    return math.inf if removal.age is None else removal.age
