"""What the application sends arrives: once, whole, in order where that is wanted."""
# ruff: noqa: D102 - the hooks are described in Observer and Checker

from __future__ import annotations

import zlib
from collections import Counter
from typing import TYPE_CHECKING, ClassVar, Final, TypeAlias

import attrs

from trio_gossip._model.events import Delivery, Event, MessageReceived
from trio_gossip.codec.messages import Announce, Broadcast
from trio_gossip.testing.checkers.base import Checker, News
from trio_gossip.testing.checkers.expected import TRANSMISSIONS
from trio_gossip.testing.checkers.inside import (
    active_of,
    all_lives,
    evidence_of,
    node_of,
)

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip.engine import Complete
    from trio_gossip.testing.simulation.process import Process

PRESENT_SECONDS: Final = 10.0
"""How long a process must have run to be expected to get a broadcast."""

MISSED_SHARE: Final = 0.2
"""Share of expected deliveries that may be missing in one run."""

GHOSTS: Final = 1.25
"""How many times the running members a process may count: transmissions to the dead are lost."""

_Key: TypeAlias = tuple[str, bytes | int]
"""The sender of a broadcast, and its payload or length."""


class _Broadcasts(Checker):
    """Knows all broadcasts that members made: their numbers, by sender and payload. What is only
    announced by gossip, and goes by stream, is known by its length.
    """

    def begin(self) -> None:
        self._numbers: dict[_Key, set[tuple[int, int]]] = {}
        """As epoch and counter; several for equal broadcasts."""

    def news_sent(self, process: Process, news: News, address: Address, *, answering: bool) -> None:
        for message in news:
            if isinstance(message, Broadcast | Announce) and message.origin == process.name:
                number = (message.epoch, message.counter)
                self._numbers.setdefault((message.origin, _what(message)), set()).add(number)

    def event(self, process: Process, event: Event) -> None:
        if type(event) is MessageReceived and event.delivery is Delivery.BROADCAST:
            whole, length = (event.sender, event.payload), (event.sender, len(event.payload))
            is_announced = whole not in self._numbers and length in self._numbers
            self.heard(process, length if is_announced else whole)

    def heard(self, process: Process, key: _Key) -> None:
        """The application of a process has got a broadcast."""


def _what(message: Broadcast | Announce) -> bytes | int:
    return message.payload if isinstance(message, Broadcast) else message.size


class BroadcastOnce(_Broadcasts):
    """A process delivers each broadcast at most once, never its own, and none that was not sent.

    A broadcast is known by origin, epoch and counter; equal payloads may come as often as they
    were sent. No tolerance, but that forged ones are not judged.
    """

    def begin(self) -> None:
        super().begin()
        self._got: Counter[tuple[Process, _Key]] = Counter()

    def heard(self, process: Process, key: _Key) -> None:
        self._got[process, key] += 1
        if self.strangers_spoke:
            return
        sender, what = key
        got, sent = self._got[process, key], len(self._numbers.get(key, ()))
        if sender == process.name:
            self.wrong(f"{process.name} got its own broadcast {what!r}")
        elif got > sent:
            self.wrong(f"{process.name} got {what!r} of {sender} {got} times, sent {sent}")
        else:
            self.ok()


class BroadcastsInOrder(_Broadcasts):
    """With ``broadcasts_in_order`` a process delivers the broadcasts of each sender in the order in
    which they were sent, whatever overtakes what and whatever is lost. No tolerance, but that
    forged ones are not judged, nor those that are like another one of their sender.
    """

    def begin(self) -> None:
        super().begin()
        self._last: dict[tuple[Process, str], tuple[int, int]] = {}

    def heard(self, process: Process, key: _Key) -> None:
        numbers = self._numbers.get(key, ())
        if len(numbers) != 1 or not process.config.broadcasts_in_order or self.strangers_spoke:
            return
        (number,) = numbers
        sender, _ = key
        last = self._last.get((process, sender), (0, 0))
        self._last[process, sender] = number
        if number > last:
            self.ok()
        else:
            self.wrong(f"{process.name} got {number} of {sender} after {last}")


@attrs.define(eq=False)
class _Awaited:
    source: Process
    what: bytes | int
    at: float
    by: dict[Process, None]
    expected: int


class BroadcastToAll(Checker):
    """Broadcasts reach all members, best effort: of all deliveries that can be expected in a run,
    no more than a fifth are missing (or fifteen). Gossip with a transmit limit misses one member in
    a hundred with ten members, more with fewer and under loss, and what misses one often misses
    others too.

    Expected is a delivery to each process that has run for ten seconds, runs on for as long without
    leaving (a process that has left may run on) and holds the origin at its present life; while the
    origin runs on, and no link that leads from it is cut (of five members with one dead, that takes
    half of its four transmissions); while both count as many members as run, and few more; and only
    if neither is excused meanwhile.

    Not judged in runs in which a broadcast was dropped by a full queue or did not fit a packet, nor
    with the local preset, whose two transmissions are made for a network that loses nothing.
    """

    kind: ClassVar[type[Broadcast | Announce]] = Broadcast
    seconds: ClassVar[float] = 10.0
    """For a broadcast to reach everybody: many times what gossip takes with a hundred members."""
    few: ClassVar[int] = 15
    """So many may be missing however few were expected: of some broadcasts that died early."""

    def begin(self) -> None:
        self._begun: set[tuple[str, int, int]] = set()
        self._awaited: list[_Awaited] = []
        self._expected = 0
        self._missed: list[str] = []

    def news_sent(self, process: Process, news: News, address: Address, *, answering: bool) -> None:
        for message in news:
            if isinstance(message, self.kind) and message.origin == process.name:
                key = (message.origin, message.epoch, message.counter)
                if key not in self._begun:
                    self._begun.add(key)
                    self._await(process, message)

    def _await(self, process: Process, message: Broadcast | Announce) -> None:
        few = process.config.retransmit_mult < TRANSMISSIONS
        if few or not self._sees_all(process) or self.simulation.excuses.covers(process.name):
            return
        if self._is_cut_off(process):
            return
        by = {
            other: None
            for other in self.simulation.processes.values()
            if other is not process and self._may_expect(other, message)
        }
        if by:
            now = self.simulation.now
            self._awaited.append(_Awaited(process, _what(message), now, by, len(by)))

    def _may_expect(self, process: Process, message: Broadcast | Announce) -> bool:
        return (
            self.simulation.now - process.started_at > PRESENT_SECONDS
            and process.can_run
            and not process.engine.is_leaving
            and self._sees_all(process)
            and evidence_of(process, message.origin) >= message.epoch
            and not self.simulation.excuses.covers(process.name)
        )

    def _is_cut_off(self, process: Process) -> bool:
        """True while nothing reaches some other member on the direct way."""
        severed = self.simulation.links.is_severed
        names = self.simulation.processes
        return any(severed(process.name, name) for name in names if name != process.name)

    def _sees_all(self, process: Process) -> bool:
        running = len(self.simulation.processes)
        return running <= active_of(process) <= GHOSTS * running

    def event(self, process: Process, event: Event) -> None:
        if type(event) is MessageReceived and event.delivery is Delivery.BROADCAST:
            for awaited in self._awaited:
                is_it = awaited.what in (event.payload, len(event.payload))
                if awaited.source.name == event.sender and is_it:
                    awaited.by.pop(process, None)

    def tick(self) -> None:
        covers = self.simulation.excuses.covers
        for awaited in list(self._awaited):
            source = awaited.source
            if not source.running or source.engine.is_leaving or self._is_cut_off(source):
                self._awaited.remove(awaited)  # it may have told nobody, or hardly anybody
                continue
            for process in list(awaited.by):
                gone = not process.running or process.engine.is_leaving
                if gone or covers(process.name) or covers(source.name):
                    del awaited.by[process]
                    awaited.expected -= 1
            if self.simulation.now - awaited.at > self.seconds:
                self._awaited.remove(awaited)
                self._expected += awaited.expected
                self._missed += [
                    f"{awaited.what!r} of {source.name} missed {process.name}"
                    for process in awaited.by
                ]

    def finish(self) -> None:
        if not self._expected or self._has_dropped():
            return
        if len(self._missed) > max(self.few, MISSED_SHARE * self._expected):
            first = ", ".join(self._missed[:3])
            self.wrong(f"{len(self._missed)} of {self._expected} deliveries are missing: {first}")
        else:
            self.ok()

    def _has_dropped(self) -> bool:
        return any(
            node_of(process).counters.get(counter)
            for process in all_lives(self.simulation)
            for counter in ("broadcast_dropped", "message_too_large")
        )


class ReliableDelivery(Checker):
    """A reliable message whose command has succeeded was delivered before; none is delivered more
    often than commands were given. Counted for each sender, as commands name no message: the
    successes (commands that end without a result and without an error) never exceed the
    deliveries.
    """

    def begin(self) -> None:
        self._delivered: Counter[str] = Counter()
        self._completed: Counter[str] = Counter()

    def event(self, process: Process, event: Event) -> None:
        if type(event) is not MessageReceived or event.delivery is not Delivery.STREAM:
            return
        sender = event.sender
        self._delivered[sender] += 1
        given = sum(each.tokens for each in all_lives(self.simulation) if each.name == sender)
        if self._delivered[sender] > given:
            count = self._delivered[sender]
            self.wrong(f"{count} reliable messages of {sender}, which gave {given} commands")
        else:
            self.ok()

    def completed(self, process: Process, complete: Complete) -> None:
        if complete.error is not None or complete.result is not None:
            return
        sender = process.name
        self._completed[sender] += 1
        if self._completed[sender] > self._delivered[sender]:
            self.wrong(f"{sender}: command {complete.token} succeeded, and nothing was delivered")
        else:
            self.ok()


CUT_MOST: Final = 0.5
"""Share of what is sent by stream that may break it."""


class AnnouncedToAll(BroadcastToAll):
    """Long broadcasts reach all members, best effort: the same as for ``broadcast-to-all`` of what
    is announced by gossip and fetched by stream, within half a minute. A member whose first teller
    does not answer asks the next one, so streams that fail excuse nobody, unless most of them do: a
    question and its answer then come through once in many minutes.
    """

    kind: ClassVar[type[Broadcast | Announce]] = Announce
    seconds: ClassVar[float] = 30.0
    """For a long broadcast to reach everybody: a member that heard of one asks for 20 s."""
    few: ClassVar[int] = 6

    def _is_cut_off(self, process: Process) -> bool:
        if super()._is_cut_off(process):
            return True
        between = self.simulation.links.between
        names = self.simulation.processes
        faults = [between(process.name, name) for name in names if name != process.name]
        return any(
            max(each.stream_cut, each.dial_refuse, each.dial_hang) > CUT_MOST for each in faults
        )


_HEAD: Final = b"sealed "
_DIGITS: Final = 8

HEAD_BYTES: Final = len(_HEAD) + 2 * _DIGITS + 1
"""What the seal takes of a payload; shorter ones go without."""


def sealed(mark: bytes, size: int) -> bytes:
    """A payload of ``size`` bytes that carries its length, its checksum and as much of ``mark`` as
    has room. One too short for the seal is the beginning of the mark.
    """
    if size < HEAD_BYTES:
        return mark.ljust(size, b".")[:size]
    body = mark.ljust(size, b".")[: size - HEAD_BYTES]
    return _HEAD + b"%08x%08x " % (size, zlib.crc32(body)) + body


def is_whole(payload: bytes) -> bool | None:
    """True for a payload as it was sealed, False for a damaged one, None for one without a seal."""
    if not payload.startswith(_HEAD):
        return None
    body = payload[HEAD_BYTES:]
    return payload[len(_HEAD) : HEAD_BYTES] == b"%08x%08x " % (len(payload), zlib.crc32(body))


class DeliveredWhole(Checker):
    """What the application of a scenario sends arrives as it was: each payload carries its length
    and its checksum, see ``sealed``. Others are not judged.
    """

    def event(self, process: Process, event: Event) -> None:
        if type(event) is not MessageReceived or self.strangers_spoke:
            return
        whole = is_whole(event.payload)
        if whole is False:
            self.wrong(f"{process.name} got a damaged payload: {event.payload[:80]!r}")
        elif whole:
            self.ok()
