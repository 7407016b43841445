"""Admission of inbound streams. Members have reserved slots, and everybody shares the rest."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from trio_gossip._model.members import Member
    from trio_gossip.engine.outputs import ExchangeId

INBOUND_MAX: Final = 256
"""Maximum number of inbound streams, besides those in the slots that are reserved for members.
A further stream evicts a *silent* one, which has sent nothing, from the host that has the most of
those. If that would be the new stream itself, it is closed. Both count as ``streams_rejected``.
"""

INBOUND_PER_HOST_MAX: Final = 128
"""Maximum number of these streams from one host. A host also never gets more than the number of
slots that remain free, so that a few hosts cannot occupy all slots. A further stream evicts a
silent one or is closed, as for ``INBOUND_MAX``.
"""

RESERVED_PER_MEMBER: Final = 7
"""Number of slots that are reserved for a host for each member on it: two for calls, and one each
for topics, messages, expiring maps, receipts and syncs. In a cluster whose members all fit into the
share of one host, these are among the shared slots, and a member evicts a silent stream to get one.
"""


class SilentStream(NamedTuple):
    """An inbound stream that has sent nothing yet, or with a keyring nothing that decrypts."""

    host: str
    exchange: ExchangeId


class _Reservations(NamedTuple):
    """The slots of each host's members.

    Attributes:
        needed: The slots whose streams no other host evicts.
        additional: Those of them that do not count among the shared slots.
    """

    needed: Counter[str]
    additional: Counter[str]


class InboundSlots:
    """The count of inbound streams by source host."""

    def __init__(self) -> None:
        self._open: Counter[str] = Counter()
        self._total = 0
        self._silent: dict[str, dict[ExchangeId, None]] = {}
        """Each host's silent streams, oldest first."""
        self._sources: dict[str, str] = {}
        """The host from which a member connects, if it advertises another one."""
        self._reserved: _Reservations | None = None
        """The reserved slots of each host, or None if they have to be counted again."""

    def record_source(self, member: Member, host: str) -> None:
        """Record that a member connects from ``host``, which may be a NAT gateway or a proxy."""
        if host != self._sources.get(member.name, member.address.host):
            self._sources[member.name] = host
            self._reserved = None

    def member_changed(self, member: Member) -> None:
        """Recount the reserved slots when they are next needed."""
        self._reserved = None
        if not member.is_active:
            self._sources.pop(member.name, None)

    def has_slot(self, host: str, members: Callable[[], Sequence[Member]]) -> bool:
        """Return whether another stream of ``host`` fits, given a source of the active members."""
        # Usually the stream fits even without reservations, which saves a pass over all members.
        if _fits(self._open[host], self._total):
            return True
        reserved = self._reservations(members).additional
        if self._open[host] < reserved[host]:
            return True
        # The streams beyond each host's reserved slots compete for the shared ones.
        shared = self._open - reserved
        return _fits(shared[host], shared.total())

    def choose_evicted(
        self, host: str, members: Callable[[], Sequence[Member]]
    ) -> SilentStream | None:
        """Return the stream that makes room for a new one of ``host``, or None if none does."""
        loser = self._host_with_most_silent(host, self._reservations(members))
        silent = self._silent.get(loser)
        if silent is None:
            return None
        if loser == host:  # a stream that hangs must not keep its own successor out
            return SilentStream(loser, next(iter(silent)))
        # In a mass join these streams are in their handshakes, and the newest has least to lose.
        return SilentStream(loser, next(reversed(silent)))

    def _host_with_most_silent(self, host: str, reserved: _Reservations) -> str:
        """Return the host with the most silent streams beyond those that its members need.

        A new stream of ``host`` counts too. Of equal hosts, the one that came last is chosen, or
        the members of a mass join would keep evicting each other before any handshake ends.
        """
        if self._open[host] >= INBOUND_PER_HOST_MAX + reserved.additional[host]:
            return host

        def surplus(candidate: str) -> int:
            silent = len(self._silent.get(candidate, ()))
            return min(silent, self._open[candidate] - reserved.needed[candidate])

        greediest = max(reversed(self._silent), key=surplus, default=host)
        # Not below 0, or a member with slots to spare would evict another that uses all its own.
        own_surplus = max(surplus(host) + 1, 0)
        return greediest if surplus(greediest) > own_surplus else host

    def add_silent(self, host: str, exchange: ExchangeId) -> None:
        """Record a stream that has sent nothing yet."""
        self._silent.setdefault(host, {})[exchange] = None

    def discard_silent(self, host: str, exchange: ExchangeId) -> None:
        """Record that a stream has sent something, or has ended."""
        silent = self._silent.get(host)
        if silent is None:
            return
        silent.pop(exchange, None)
        if not silent:
            del self._silent[host]

    def _reservations(self, members: Callable[[], Sequence[Member]]) -> _Reservations:
        if self._reserved is None:  # a fast path: each change of the members clears this cache
            self._reserved = self._reserve(members())
        return self._reserved

    def _reserve(self, members: Sequence[Member]) -> _Reservations:
        """Count the slots that each host needs for its members."""
        needed = Counter[str]()
        for member in members:
            # The advertised host keeps its slots, so that a forged name takes none away.
            advertised = member.address.host
            for host in {advertised, self._sources.get(member.name, advertised)}:
                needed[host] += RESERVED_PER_MEMBER
        fits_one_share = RESERVED_PER_MEMBER * len(members) <= INBOUND_PER_HOST_MAX
        return _Reservations(needed, additional=Counter() if fits_one_share else needed)

    def acquire(self, host: str) -> None:
        """Count a new stream."""
        self._open[host] += 1
        self._total += 1

    def release(self, host: str) -> None:
        """Count the end of a stream."""
        self._open[host] -= 1
        self._total -= 1
        if not self._open[host]:
            del self._open[host]


def _fits(of_host: int, total: int) -> bool:
    # A host gets no more slots than remain free. So n greedy hosts leave one share in n + 1 for all
    # others, including members that can only reach us by stream.
    return of_host < min(INBOUND_PER_HOST_MAX, INBOUND_MAX - total)
