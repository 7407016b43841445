"""How records spread: by gossip, and by lazy push if they do not fit a packet."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip._util.lru import LRUDict
from trio_gossip.codec import DecodeError
from trio_gossip.engine._fetching import Fetcher
from trio_gossip.services._state.plane import encode_for_gossip
from trio_gossip.services._state.records import Record, Scope, slot_of
from trio_gossip.services._state.wire import Announced, encode_announced, parse_update_untrusted

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from trio_gossip.engine._service import Host
    from trio_gossip.services._state.records import Slot
    from trio_gossip.services._state.store import Store

REGOSSIP_MAX: Final = 16
"""Maximum number of records from one comparison that are gossiped further. If there are more, none
is gossiped: it was this member that fell behind, and any other member that fell behind runs its own
comparison.
"""

FETCHES_MAX: Final = 16
"""Maximum number of long records that are fetched concurrently, which is up to a megabyte. Further
fetches wait.
"""

FETCHES_EACH_MAX: Final = 4
"""Maximum number of long records that are fetched concurrently from one member, so that a slow or
unresponsive member does not delay the other fetches.
"""

GOSSIPED_MAX: Final = 2048
"""Maximum number of recently gossiped records that are cached in encoded form, so that duplicates
from other members need no decoding. The oldest is evicted, and its duplicates are decoded again.
"""


class Spreader(Fetcher[Announced, Record]):
    """Gossips the records that are new to this member, and fetches the long ones.

    Args:
        changed: Called when the records or :attr:`deadline` may have changed.
    """

    def __init__(
        self,
        host: Host,
        replicas: Mapping[Scope, Store],
        *,
        fetched: Callable[[Scope, Record], None],
        changed: Callable[[], None],
    ) -> None:
        super().__init__(
            concurrency=FETCHES_MAX, member_concurrency=FETCHES_EACH_MAX, retries=False
        )
        self._host = host
        self._replicas = replicas
        self._fetched = fetched
        self._changed = changed
        self._gossiped: LRUDict[bytes, tuple[Store, Slot, Record]] = LRUDict()
        """The replica, slot and record of each recently gossiped payload."""

    def flush(self) -> None:
        """Gossip the replicas' pending updates: application writes and automatic repairs."""
        for replica in self._replicas.values():
            for record in replica.drain_updates():
                # A lone member does not queue its shared values. Its first comparison spreads
                # them, and also shows it the values that they have replaced; gossip would get
                # there first. A tombstone replaces nothing unseen, so it is queued.
                if self._host.active > 1 or replica.scope is Scope.STATE or not record.is_live:
                    self.gossip(record, replica.scope)
        self._changed()

    def gossip(self, record: Record, scope: Scope, payload: bytes | None = None) -> None:
        """Gossip a record, reusing the ``payload`` in which it arrived if that fits a packet."""
        slot = slot_of(scope, record)
        if record.is_live and self._replicas[scope].slots.get(slot) != record:
            return  # it was replaced or deleted while the comparison that brought it went on
        if payload is None or len(payload) > self._host.fill_room:
            payload = encode_for_gossip(scope, record, self._host)
        if record.size <= self._host.room:  # a long value would stay in memory after its deletion
            self._gossiped.put(payload, (self._replicas[scope], slot, record), GOSSIPED_MAX)
        self._host.tell((int(scope), *slot), payload)

    def is_duplicate(self, payload: bytes) -> bool:
        """Return whether a payload has a record that was gossiped here, and is still held."""
        # Gossip delivers each record up to eight times. A record that was replaced or dropped has
        # to be evaluated again.
        gossiped = self._gossiped.get(payload)
        if gossiped is None:
            return False
        replica, slot, record = gossiped
        return replica.slots.get(slot) is record

    def learned(self, scope: Scope, records: list[Record]) -> None:
        """Gossip the new records of a comparison, unless they are many; see ``REGOSSIP_MAX``."""
        if len(records) <= REGOSSIP_MAX:
            for record in records:
                self.gossip(record, scope)
        self.flush()

    # -- long records: only the newest for each writer and key is fetched ------------------

    def announced(self, announcement: Announced, source: str) -> None:
        """Handle the announcement that ``source`` holds a long record."""
        key = (announcement.scope, announcement.writer, announcement.key)
        fetch = self._fetches.get(key)
        if not self._lacks(announcement):
            self._host.bump("state_old")
        elif fetch is None and not self._has_room(source):
            self._host.bump("state_not_fetched")
        elif fetch is None or fetch.announcement.dot < announcement.dot:
            self._start_fetch(key, announcement, encode_announced(announcement), source)
        elif fetch.announcement == announcement:
            self._add_holder(fetch, source)

    @property
    def deadline(self) -> float:
        """Return the engine time at which :meth:`handle_timeout` is next due, or infinity."""
        return self._fetch_deadline if self._fetches else math.inf

    def handle_timeout(self) -> None:
        self._advance_fetches()

    def _set_deadline(self) -> None:
        self._changed()

    def _lacks(self, announcement: Announced) -> bool:
        return self._replicas[announcement.scope].lacks(announcement)

    def _read_untrusted(self, announcement: Announced, response: bytes) -> Record | None:
        try:
            read = parse_update_untrusted(response)
        except DecodeError:
            self._host.bump("state_malformed")
            return None
        if not isinstance(read, tuple):
            return None
        scope, record = read
        return record if Announced(scope, *record.dot, record.key) == announcement else None

    def _on_fetched(self, announcement: Announced, content: Record, holder: str) -> None:
        self._host.bump("state_fetched")
        self._fetched(announcement.scope, content)

    def _count(self, *, is_lost: bool) -> None:
        self._host.bump("state_fetch_lost" if is_lost else "state_fetch_failed")
