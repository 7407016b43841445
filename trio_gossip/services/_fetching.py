"""What is too long for gossip is announced, and fetched by stream from a member that has it."""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, Final, Generic, TypeVar

import attrs

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.services.base import MOMENT

if TYPE_CHECKING:
    from trio_gossip.services.base import Host

WANTED_MAX: Final = 256
"""Long broadcasts that wait or are under way, and as many long records. A further one waits for its
next announcement."""

WANTED_EACH_MAX: Final = 64
"""Those of them that one member announced first. A member that does not give what it announces
takes no more places than that."""

HOLDERS_MAX: Final = 8
"""Members remembered for each that said they have it; further ones are not asked."""

FETCH_SECONDS: Final = 1.0
"""Seconds after which the next member is asked for one, even if the last has not answered yet."""

GIVE_UP_SECONDS: Final = 20.0
"""Seconds after which nobody is asked for one any more. A broadcast is lost then; comparing finds a
record."""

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
    """Not asked yet, the latest first."""
    tried: list[str] = attrs.Factory(list[str])
    """To be asked again, in this order."""
    in_flight: int = 0
    is_fetched: bool = False


class Fetcher(ABC, Generic[Announcement, Content]):
    """Fetches the ``Goods`` that ``News`` announce, once.

    A member announces only what it has. So each is asked by the few that it told, and nobody sends
    to all. One teller is asked at a time: the next when that one has failed, or after a second.

    Args:
        at_once: most requests under way; others wait.
        at_once_each: the same for one member.
        asks_again: tellers are asked in turn until the time is over. Otherwise each is asked once,
            which is enough for what comes by another way as well.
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
        """What an answer holds, if that is what was announced."""

    @abstractmethod
    def _on_fetched(self, announcement: Announcement, content: Content, holder: str) -> None:
        """It has come. Called once, even if it was given up or replaced meanwhile."""

    @abstractmethod
    def _count(self, *, is_lost: bool) -> None:
        """A request was in vain, or one is given up."""

    @abstractmethod
    def _set_deadline(self) -> None:
        """``_fetch_at`` may have changed."""

    def _lacks(self, announcement: Announcement) -> bool:
        """False once it has come by another way."""
        del announcement
        return True

    @property
    def _fetch_deadline(self) -> float:
        """Engine time at which ``_fetch_on`` has something to do; inf for never."""
        times = (
            min(fetch.until, fetch.request_at) if fetch.untried or fetch.tried else fetch.until
            for fetch in self._fetches.values()
        )
        return min(times, default=math.inf)

    def _advance_fetches(self) -> None:
        """Ask for what may be asked for now; forget what has come otherwise or took too long."""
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
        from_holder = sum(each.first == holder for each in fetches)
        return len(fetches) < WANTED_MAX and from_holder < WANTED_EACH_MAX

    def _start_fetch(
        self, key: object, announcement: Announcement, request: bytes, holder: str
    ) -> None:
        """Begin to fetch, in the place of what is wanted under this key."""
        now = self._host.now
        until, request_at = now + GIVE_UP_SECONDS, now + FETCH_SECONDS
        fetch = self._fetches[key] = _Fetch(key, announcement, request, holder, until, request_at)
        self._add_holder(fetch, holder)

    def _add_holder(self, fetch: _Fetch[Announcement], holder: str) -> None:
        known = fetch.untried + fetch.tried
        if holder not in known and len(known) < HOLDERS_MAX:
            fetch.untried.insert(0, holder)
            fetch.request_at = max(
                fetch.request_at, self._host.now
            )  # a past deadline looks like a stall
            if not fetch.in_flight:
                self._request(fetch, fetch.untried)
            self._set_deadline()

    def _request(self, fetch: _Fetch[Announcement], holders: list[str]) -> None:
        """Ask the first of these that has a place, if any has."""
        in_flight = self._in_flight
        holder = next(
            (each for each in holders if in_flight[each] < self._member_concurrency), None
        )
        if holder is None or in_flight.total() >= self._concurrency:
            return
        (fetch.untried if holder in fetch.untried else fetch.tried).remove(holder)
        if self._retries:
            fetch.tried.append(holder)
        fetch.request_at = self._host.now + FETCH_SECONDS
        try:
            self._host.request(holder, fetch.request, partial(self._on_response, fetch, holder))
        except LocalProtocolError:  # it is gone, or too many requests are under way
            self._failed(fetch)
        else:
            fetch.in_flight += 1
            in_flight[holder] += 1

    def _on_response(
        self, fetch: _Fetch[Announcement], holder: str, response: bytes | Exception
    ) -> None:
        fetch.in_flight -= 1
        self._in_flight -= Counter([holder])  # drops a member at zero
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
        self._advance_fetches()  # a place is free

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
