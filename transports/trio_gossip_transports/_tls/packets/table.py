""":class:`LinkTable`: the bounded index of TLS packet connections, with LRU eviction."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.addresses import Address
    from trio_gossip_transports._tls.packets.link import PacketLink

LINKS_MAX: Final = 512
"""Maximum number of outgoing packet connections, including those being dialled or in backoff.
Beyond this, the least recently used is closed.
"""

ACCEPTED_MAX: Final = 512
"""Maximum number of incoming packet connections. Beyond this, the least recently used is closed."""

ACCEPTED_PER_HOST_MAX: Final = 128
"""Maximum number of incoming packet connections per host, so that one host cannot evict all
others.
"""


class LinkTable:
    """All links, indexed three ways: dialled, accepted, and by peer address.

    Args:
        evicted: Called with each link that is evicted, after its removal from the table.
    """

    def __init__(self, evicted: Callable[[PacketLink], None]) -> None:
        self._evicted = evicted
        self._at: dict[Address, dict[PacketLink, None]] = {}
        self._dialled: dict[PacketLink, None] = {}
        self._accepted: dict[PacketLink, None] = {}

    def __len__(self) -> int:
        return len(self._dialled) + len(self._accepted)

    @property
    def all(self) -> tuple[PacketLink, ...]:
        return (*self._dialled, *self._accepted)

    def find(self, address: Address, name: str | None) -> PacketLink | None:
        """Return the best link to a member: the newest open link, or else one that is not open."""
        best: PacketLink | None = None
        for link in reversed(self._at.get(address, {})):
            if link.serves(name):
                if link.opened is not None:
                    return link
                best = best or link
        return best

    def add_dialled(self, link: PacketLink) -> None:
        """Add a link that is about to be dialled."""
        if len(self._dialled) >= LINKS_MAX:
            self._evict(self._dialled)
        self._dialled[link] = None
        self._at.setdefault(link.address, {})[link] = None

    def add_accepted(self, link: PacketLink) -> None:
        """Add an accepted link. The peer's host is known, but not yet its listening port."""
        host = link.address.host
        if sum(link.address.host == host for link in self._accepted) >= ACCEPTED_PER_HOST_MAX:
            self._evict(self._accepted, host)
        elif len(self._accepted) >= ACCEPTED_MAX:
            self._evict(self._accepted)
        self._accepted[link] = None

    def set_address(self, link: PacketLink, address: Address) -> None:
        """Index an accepted link under the peer's listening ``address``.

        The peer is evidently up again, so any links to that address that are in backoff are
        removed.
        """
        at_address = self._at.get(address, {})
        backing_off = [other for other in at_address if other.backoff_until is not None]
        for other in backing_off:
            self.forget(other)
        link.address = address
        self._at.setdefault(address, {})[link] = None

    def forget(self, link: PacketLink) -> None:
        """Remove a link if it is in the table."""
        self._dialled.pop(link, None)
        self._accepted.pop(link, None)
        there = self._at.get(link.address, {})
        there.pop(link, None)
        if not there:
            self._at.pop(link.address, None)

    def clear(self) -> None:
        for view in (self._at, self._dialled, self._accepted):
            view.clear()

    def _evict(self, links: dict[PacketLink, None], host: str | None = None) -> None:
        """Evict the least recently used of ``links``, considering only ``host`` if it is given."""
        candidates = (link for link in links if host is None or link.address.host == host)
        oldest = min(candidates, key=lambda link: link.used)
        self.forget(oldest)
        self._evicted(oldest)
