"""The hints service, which finds the peers that should not wait for a round.

A member of a large cluster sends its changes of subscriptions and of presence to all peers only
once in a *round*. Rounds carry every guarantee. Hints only save time: a member with a change about
a key *offers* it at the key's *homes*, and a member that needs such changes *wants* it there. A
home that has both *introduces* the second member to the first, which sends its changes at once.

Nothing is acknowledged or repeated. If a hint is lost, or two members disagree about the homes, the
change arrives with the next round. So no third member can cause a loss.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._util.token_bucket import TokenBucket
from trio_gossip.codec import DecodeError
from trio_gossip.codec._services import HINTS_CAPABILITY, HINTS_SERVICE, supports
from trio_gossip.engine._service import RequestRefusedError, Service
from trio_gossip.services._hints import wire
from trio_gossip.services._hints.table import HintTable
from trio_gossip.services._hints.wire import OFFER, WANT, HintList, Introduction, KeyKind

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from trio_gossip.engine._service import Host

SMALL_CLUSTER_MAX: Final = 32
"""Maximum number of members at which all changes go to all peers without rounds or hints."""

ROUND_RATE: Final = 50.0
"""Number of peers per second that a round reaches on average. A round of 256 members therefore
takes about five seconds.
"""

ROUND_SECONDS_MAX: Final = 20.0
"""Maximum length of a round in seconds. It is well below the age limit of a topic's log."""

PROMPT_RATE: Final = 300.0
"""Maximum number of peers per second that get changes of subscriptions without waiting for a round,
other than by a hint. In a large cluster, it also applies to presence.
"""

RENEW_SECONDS: Final = 10.0
"""Seconds after which a member says again that it wants a key."""

HINT_RATE: Final = 200.0
"""Maximum number of keys per second that a member offers, and that it wants. Beyond it, offers are
replaced by an early round (``hint_early_round``), and wants are dropped (``hint_dropped``).
"""

OFFER_BURST: Final = 64
"""Maximum number of keys that a member offers in a burst. For more, an early round is cheaper."""

INTRODUCTION_RATE: Final = 1000.0
"""Maximum number of introductions per second that a home sends. Further ones are dropped
(``hint_dropped``).
"""

HOMES: Final = 2
"""Number of homes of a key, so that the loss of one datagram or one home delays nothing."""

_CANDIDATES: Final = 16
"""Number of a key's highest-ranking members among which its homes are sought."""


def round_seconds(members: int) -> float:
    """Return the length of a round, or 0 for a small cluster."""
    return 0.0 if members <= SMALL_CLUSTER_MAX else min(members / ROUND_RATE, ROUND_SECONDS_MAX)


class ChangeSender(Protocol):
    """The owner of one kind of change. Its methods are called within a turn."""

    def hurry(self, names: Iterable[str]) -> None:
        """Send some members the changes that they lack. The names are not validated."""

    def hurry_all(self) -> None:
        """Start an early round, at no more than :data:`PROMPT_RATE`."""


class SendHints(NamedTuple):
    """A command: the arguments of :meth:`Hints.send`."""

    kind: KeyKind
    roles: Mapping[str, int]


class Hints(Service):
    """The sender of this member's hints, and the home of some keys. It sets no timer.

    Args:
        owners: Returns the given number of members that rank highest for a key.

    Attributes:
        senders: The receiver of the introductions for each kind of key.
    """

    code = HINTS_SERVICE
    capability = HINTS_CAPABILITY

    _host: Host  # set by `attach`

    def __init__(self, owners: Callable[[str, int], list[str]]) -> None:
        self.senders: dict[KeyKind, ChangeSender] = {}
        self._owners = owners
        self._offers = HintTable()
        self._wants = HintTable()
        self._offer_budget = TokenBucket(HINT_RATE, OFFER_BURST)
        self._want_budget = TokenBucket(HINT_RATE, HINT_RATE)
        self._introduction_budget = TokenBucket(INTRODUCTION_RATE, INTRODUCTION_RATE)

    def attach(self, host: Host) -> None:
        self._host = host

    @property
    def round_seconds(self) -> float:
        return round_seconds(self._host.active)

    # -- this member's hints --------------------------------------------------------------

    def call(self, command: object, token: int) -> None:
        """Send hints for a caller outside of the engine."""
        assert isinstance(command, SendHints)
        self.send(command.kind, command.roles)
        self._host.complete(token)

    def send(self, kind: KeyKind, roles: Mapping[str, int]) -> None:
        """Offer keys, want them, or both, as their flags say. Call this only within a turn."""
        host = self._host
        allowed = OFFER | WANT
        offers = sum(1 for asked in roles.values() if asked & OFFER)
        if offers > self._offer_budget.available(host.now):
            # An early round takes the changes to all peers, so no offer is needed.
            allowed = WANT
            host.bump("hint_early_round")
            self.senders[kind].hurry_all()
        else:
            self._offer_budget.try_acquire(host.now, offers)
        by_home: dict[str, list[tuple[int, bytes]]] = {}
        for key, asked in roles.items():
            if asked & allowed & WANT and not self._want_budget.try_acquire(host.now):
                allowed &= ~WANT  # this key's want and all later ones are dropped
                host.bump("hint_dropped")
            if asked & allowed:
                hint = asked & allowed, wire.digest(kind, key)
                for home in self._homes(key):
                    by_home.setdefault(home, []).append(hint)
        for home, hints in by_home.items():
            self._post(home, HintList(kind, hints))

    def _homes(self, key: str) -> list[str]:
        """Return the members that rank highest for a key, among those that handle hints."""
        homes: list[str] = []
        for name in self._owners(key, _CANDIDATES):
            member = self._host.find(name)
            if member is not None and supports(member, HINTS_CAPABILITY):
                homes.append(name)
                if len(homes) == HOMES:
                    break
        return homes

    def _post(self, name: str, message: HintList | Introduction) -> None:
        """Send a message to a member, which may be this one."""
        if name == self._host.name:
            self._handle(message, name)
            return
        with suppress(LocalProtocolError):  # the member is gone
            for datagram in wire.encode(message, self._host.fill_room):
                self._host.send(name, datagram)
                self._host.bump("hint_sent")

    # -- other members' hints -------------------------------------------------------------

    def news_untrusted(self, payload: bytes, source: str) -> None:
        try:
            message = wire.parse_untrusted(payload)
        except DecodeError:
            self._host.bump("hint_malformed")
            return
        if message is not None:
            self._handle(message, source)

    def _handle(self, message: HintList | Introduction, source: str) -> None:
        if isinstance(message, HintList):
            self._match(message, source)
        elif (sender := self.senders.get(message.kind)) is not None:
            sender.hurry(message.names)

    def _match(self, message: HintList, source: str) -> None:
        """Remember a member's hints, and make the introductions that they complete."""
        host = self._host
        offers = self._offers
        wants = self._wants
        length = self.round_seconds
        # The extra second allows for a round or a renewal that arrives late. Its size is tuning: a
        # hint that expires too early only leaves its change to the round.
        # An offer is needed until the next round has taken its change to all peers.
        offers.expire(host.now - length - 1.0)
        # A want must outlast its renewal, and the round that shows its member in a room.
        wants.expire(host.now - max(length, RENEW_SECONDS) - 1.0)
        wanting: dict[str, None] = {}
        offering: dict[str, None] = {}
        has_evicted = False
        for roles, key in message.hints:
            if roles & OFFER:
                if offers.add(key, source, host.now):
                    has_evicted = True
                wanting.update(dict.fromkeys(wants.members(key)))
            if roles & WANT:
                if wants.add(key, source, host.now):
                    has_evicted = True
                offering.update(dict.fromkeys(offers.members(key)))
        # Each pair is a member that has offered a key, and the members that want that key. A member
        # may both offer and want a key, and needs no introduction to itself.
        introductions = [(name, [source]) for name in offering if name != source]
        if names := [name for name in wanting if name != source]:
            introductions.insert(0, (source, names))
        # What exceeds the budget is dropped, not queued: the next round delivers those changes.
        allowed = min(len(introductions), self._introduction_budget.available(host.now))
        self._introduction_budget.try_acquire(host.now, allowed)
        if has_evicted or allowed < len(introductions):
            host.bump("hint_dropped")
        for name, names in introductions[:allowed]:
            self._post(name, Introduction(message.kind, names))

    def answer_untrusted(self, payload: bytes, source: str) -> bytes:
        """Refuse a request, since hints travel only in datagrams."""
        raise RequestRefusedError("the hints service takes no requests")
