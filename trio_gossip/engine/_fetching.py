"""Lazy push: gossip announces a large payload, and receivers fetch it over a stream.

Long broadcasts and long state records both use this mechanism. A member announces only a payload
that it already holds, so the origin never has to send the payload to every member.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, Final, Generic, TypeVar

import attrs

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.engine._service import MOMENT

if TYPE_CHECKING:
    from trio_gossip.engine._service import Host

WANTED_MAX: Final = 256
"""Maximum number of long broadcasts that are waiting or being fetched, and separately of long
records. A further payload is not fetched until it is announced again.
"""

WANTED_EACH_MAX: Final = 64
"""Maximum number of pending fetches that one member was the first to announce. A member that does
not serve what it announces cannot occupy more slots than this. Its further announcements are
ignored.
"""

ANNOUNCERS_MAX: Final = 8
"""Maximum number of members remembered as holders of one announced payload. Further holders are not
contacted.
"""

FETCH_SECONDS: Final = 1.0
"""Seconds after which a payload is requested from the next holder, even if the previous holder has
not responded yet.
"""

GIVE_UP_SECONDS: Final = 20.0
"""Seconds after which a fetch is abandoned. A broadcast is then lost, whereas a state record is
recovered by anti-entropy.
"""

Announcement = TypeVar("Announcement")
Content = TypeVar("Content")


@attrs.define(eq=False)
class _Fetch(Generic[Announcement]):
    key: object
    announcement: Announcement
    request: bytes
    first: str
    until: float
    request_at: float
    untried: list[str] = attrs.Factory(list[str])
    """Holders that have not been contacted yet, most recent announcement first."""
    tried: list[str] = attrs.Factory(list[str])
    """Holders that have been contacted, in the order in which to retry them."""
    in_flight: int = 0
    is_fetched: bool = False


class Fetcher(ABC, Generic[Announcement, Content]):
    """Base class that fetches the ``Content`` of each ``Announcement`` once.

    A member announces only content that it holds, so it gets requests only from the few members
    that it gossiped to. Holders are contacted one at a time: the next request goes out when the
    previous request fails, or after a second.

    Args:
        concurrency: Maximum number of requests in flight. Further requests wait.
        member_concurrency: Maximum number of requests in flight to one member.
        retries: Whether to retry the holders in turn until the fetch times out. Otherwise each
            holder is contacted once, which is enough for content that can also arrive by another
            path.
    """

    _host: Host

    def __init__(self, *, concurrency: int, member_concurrency: int, retries: bool) -> None:
        self._concurrency = concurrency
        self._member_concurrency = member_concurrency
        self._retries = retries
        self._fetches: dict[object, _Fetch[Announcement]] = {}
        self._in_flight: Counter[str] = Counter()

    @abstractmethod
    def _read_untrusted(self, announcement: Announcement, response: bytes) -> Content | None:
        """Return the content of a response, or None if it does not match the announcement."""

    @abstractmethod
    def _on_fetched(self, announcement: Announcement, content: Content, holder: str) -> None:
        """Handle fetched content, once, even if the fetch was abandoned or replaced meanwhile."""

    @abstractmethod
    def _count(self, *, is_lost: bool) -> None:
        """Count a failed request or, if ``is_lost``, an abandoned fetch."""

    @abstractmethod
    def _set_deadline(self) -> None:
        """Update the service's deadline, because ``_fetch_deadline`` may have changed."""

    def _lacks(self, announcement: Announcement) -> bool:
        """Return whether the content is still missing; it may have arrived by another path."""
        return True

    @property
    def _fetch_deadline(self) -> float:
        """Return the engine time at which ``_advance_fetches`` is next due, or infinity."""
        times = (
            min(fetch.until, fetch.request_at) if fetch.untried or fetch.tried else fetch.until
            for fetch in self._fetches.values()
        )
        return min(times, default=math.inf)

    def _advance_fetches(self) -> None:
        """Send the requests that are due, and drop fetches that are obsolete or have timed out."""
        now = self._host.now + MOMENT
        for fetch in list(self._fetches.values()):
            if not self._lacks(fetch.announcement):
                del self._fetches[fetch.key]
            elif fetch.until <= now:
                self._give_up(fetch)
            elif fetch.request_at <= now and (fetch.untried or fetch.tried):
                fetch.request_at = self._host.now + FETCH_SECONDS
                self._request(fetch, fetch.untried + fetch.tried)
            elif not fetch.in_flight:
                self._request(fetch, fetch.untried)
        self._set_deadline()

    def _has_room(self, holder: str) -> bool:
        fetches = self._fetches.values()
        from_holder = sum(fetch.first == holder for fetch in fetches)
        return len(fetches) < WANTED_MAX and from_holder < WANTED_EACH_MAX

    def _start_fetch(
        self, key: object, announcement: Announcement, request: bytes, holder: str
    ) -> None:
        """Start a fetch, replacing any pending fetch with the same key."""
        now = self._host.now
        until = now + GIVE_UP_SECONDS
        request_at = now + FETCH_SECONDS
        fetch = _Fetch(key, announcement, request, holder, until, request_at)
        self._fetches[key] = fetch
        self._add_holder(fetch, holder)

    def _add_holder(self, fetch: _Fetch[Announcement], holder: str) -> None:
        known = fetch.untried + fetch.tried
        if holder not in known and len(known) < ANNOUNCERS_MAX:
            fetch.untried.insert(0, holder)
            fetch.request_at = max(
                fetch.request_at, self._host.now
            )  # a deadline in the past would look like a stall
            if not fetch.in_flight:
                self._request(fetch, fetch.untried)
            self._set_deadline()

    def _request(self, fetch: _Fetch[Announcement], holders: list[str]) -> None:
        """Send a request to the first of ``holders`` that has a free slot, if there is any."""
        in_flight = self._in_flight
        holder = next(
            (candidate for candidate in holders if in_flight[candidate] < self._member_concurrency),
            None,
        )
        if holder is None or in_flight.total() >= self._concurrency:
            return
        (fetch.untried if holder in fetch.untried else fetch.tried).remove(holder)
        if self._retries:
            fetch.tried.append(holder)
        fetch.request_at = self._host.now + FETCH_SECONDS
        try:
            self._host.request(holder, fetch.request, partial(self._on_response, fetch, holder))
        except LocalProtocolError:  # the holder is gone, or too many requests are in flight
            self._failed(fetch)
        else:
            fetch.in_flight += 1
            in_flight[holder] += 1

    def _on_response(
        self, fetch: _Fetch[Announcement], holder: str, response: bytes | Exception
    ) -> None:
        fetch.in_flight -= 1
        self._in_flight -= Counter([holder])  # subtraction removes a count that reaches zero
        content = (
            None
            if isinstance(response, Exception)
            else self._read_untrusted(fetch.announcement, response)
        )
        if content is None:
            self._failed(fetch)
        elif not fetch.is_fetched:
            fetch.is_fetched = True
            if self._fetches.get(fetch.key) is fetch:
                del self._fetches[fetch.key]
            self._on_fetched(fetch.announcement, content, holder)
        self._advance_fetches()  # a request slot has become free

    def _failed(self, fetch: _Fetch[Announcement]) -> None:
        self._count(is_lost=False)
        if self._fetches.get(fetch.key) is not fetch:
            return
        if fetch.untried or fetch.tried or fetch.in_flight:
            self._request(fetch, fetch.untried)
        else:
            self._give_up(fetch)

    def _give_up(self, fetch: _Fetch[Announcement]) -> None:
        del self._fetches[fetch.key]
        self._count(is_lost=True)
