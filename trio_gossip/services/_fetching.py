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

TELLERS_MAX: Final = 8
"""Members remembered for each that said they have it; further ones are not asked."""

FETCH_SECONDS: Final = 1.0
"""Seconds after which the next member is asked for one, even if the last has not answered yet."""

GIVE_UP_SECONDS: Final = 20.0
"""Seconds after which nobody is asked for one any more. A broadcast is lost then; comparing finds a
record."""

News = TypeVar("News")
Goods = TypeVar("Goods")


@attrs.define(eq=False)
class _Wanted(Generic[News]):
    key: object
    news: News
    request: bytes
    first: str
    until: float
    ask_at: float
    tellers: list[str] = attrs.Factory(list[str])
    """Not asked yet, the latest first."""
    again: list[str] = attrs.Factory(list[str])
    """To be asked again, in this order."""
    under_way: int = 0
    has_come: bool = False


class Fetcher(ABC, Generic[News, Goods]):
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

    def __init__(self, *, at_once: int, at_once_each: int, asks_again: bool) -> None:
        self._at_once = at_once
        self._at_once_each = at_once_each
        self._asks_again = asks_again
        self._wanted: dict[object, _Wanted[News]] = {}
        self._under_way: Counter[str] = Counter()

    @abstractmethod
    def _read_untrusted(self, news: News, answer: bytes) -> Goods | None:
        """What an answer holds, if that is what was announced."""

    @abstractmethod
    def _on_fetched(self, news: News, goods: Goods, teller: str) -> None:
        """It has come. Called once, even if it was given up or replaced meanwhile."""

    @abstractmethod
    def _count(self, *, is_lost: bool) -> None:
        """A request was in vain, or one is given up."""

    @abstractmethod
    def _set_deadline(self) -> None:
        """``_fetch_at`` may have changed."""

    def _lacks(self, news: News) -> bool:
        """False once it has come by another way."""
        del news
        return True

    @property
    def _fetch_at(self) -> float:
        """Engine time at which ``_fetch_on`` has something to do; inf for never."""
        times = (
            min(wanted.until, wanted.ask_at) if wanted.tellers or wanted.again else wanted.until
            for wanted in self._wanted.values()
        )
        return min(times, default=math.inf)

    def _fetch_on(self) -> None:
        """Ask for what may be asked for now; forget what has come otherwise or took too long."""
        now = self._host.now + MOMENT
        for wanted in list(self._wanted.values()):
            if not self._lacks(wanted.news):
                del self._wanted[wanted.key]
            elif wanted.until <= now:
                self._give_up(wanted)
            elif wanted.ask_at <= now and (wanted.tellers or wanted.again):
                wanted.ask_at = self._host.now + FETCH_SECONDS
                self._ask(wanted, wanted.tellers + wanted.again)
            elif not wanted.under_way:
                self._ask(wanted, wanted.tellers)
        self._set_deadline()

    def _has_room(self, teller: str) -> bool:
        wanted = self._wanted.values()
        of_it = sum(each.first == teller for each in wanted)
        return len(wanted) < WANTED_MAX and of_it < WANTED_EACH_MAX

    def _want(self, key: object, news: News, request: bytes, teller: str) -> None:
        """Begin to fetch, in the place of what is wanted under this key."""
        now = self._host.now
        until, ask_at = now + GIVE_UP_SECONDS, now + FETCH_SECONDS
        wanted = self._wanted[key] = _Wanted(key, news, request, teller, until, ask_at)
        self._add_teller(wanted, teller)

    def _add_teller(self, wanted: _Wanted[News], teller: str) -> None:
        known = wanted.tellers + wanted.again
        if teller not in known and len(known) < TELLERS_MAX:
            wanted.tellers.insert(0, teller)
            wanted.ask_at = max(wanted.ask_at, self._host.now)  # a past deadline looks like a stall
            if not wanted.under_way:
                self._ask(wanted, wanted.tellers)
            self._set_deadline()

    def _ask(self, wanted: _Wanted[News], tellers: list[str]) -> None:
        """Ask the first of these that has a place, if any has."""
        under_way = self._under_way
        teller = next((each for each in tellers if under_way[each] < self._at_once_each), None)
        if teller is None or under_way.total() >= self._at_once:
            return
        (wanted.tellers if teller in wanted.tellers else wanted.again).remove(teller)
        if self._asks_again:
            wanted.again.append(teller)
        wanted.ask_at = self._host.now + FETCH_SECONDS
        try:
            self._host.request(teller, wanted.request, partial(self._answered, wanted, teller))
        except LocalProtocolError:  # it is gone, or too many requests are under way
            self._failed(wanted)
        else:
            wanted.under_way += 1
            under_way[teller] += 1

    def _answered(self, wanted: _Wanted[News], teller: str, answer: bytes | Exception) -> None:
        wanted.under_way -= 1
        self._under_way -= Counter([teller])  # drops a member at zero
        goods = None if isinstance(answer, Exception) else self._read_untrusted(wanted.news, answer)
        if goods is None:
            self._failed(wanted)
        elif not wanted.has_come:
            wanted.has_come = True
            if self._wanted.get(wanted.key) is wanted:
                del self._wanted[wanted.key]
            self._on_fetched(wanted.news, goods, teller)
        self._fetch_on()  # a place is free

    def _failed(self, wanted: _Wanted[News]) -> None:
        self._count(is_lost=False)
        if self._wanted.get(wanted.key) is not wanted:
            return
        if wanted.tellers or wanted.again or wanted.under_way:
            self._ask(wanted, wanted.tellers)
        else:
            self._give_up(wanted)

    def _give_up(self, wanted: _Wanted[News]) -> None:
        del self._wanted[wanted.key]
        self._count(is_lost=True)
