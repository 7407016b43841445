"""All that the page shows, gathered from a trace in one pass: packets, beliefs, and milestones."""

from __future__ import annotations

import re
from enum import IntEnum
from typing import TYPE_CHECKING, Final, NamedTuple

import attrs

from trio_gossip.codec import Codec, DecodeError
from trio_gossip.codec._registry import reader_of
from trio_gossip.codec.messages import (
    Ack,
    Alive,
    Announce,
    Broadcast,
    Dead,
    IndirectPing,
    Nack,
    Ping,
    Suspect,
)
from trio_gossip.testing.page.spread import Belief, Spread, read_belief

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from trio_gossip.testing.checkers.base import Findings
    from trio_gossip.testing.page.spread import Rumour
    from trio_gossip.testing.trace import Record

LOST: Final = -1.0
"""Seconds of a journey that did not arrive."""

_CLAIMS: Final = (Alive, Suspect, Dead, Broadcast, Announce)


class Kind(IntEnum):
    """What a packet is for. The page counts on these numbers."""

    PROBE = 0
    """A ping of its own, or an answer."""
    INDIRECT = 1
    """A ping for somebody else, the request for one, or word that it was in vain."""
    GOSSIP = 2
    """Claims and broadcasts alone."""
    STREAM = 3
    """A dial or a piece of a stream."""
    OTHER = 4
    """Messages of the application, goodbyes, and what cannot be decoded."""


@attrs.define
class Journey:
    """One packet, or one piece of a stream.

    Attributes:
        sent: virtual seconds.
        source: name of the sender.
        target: name of the receiver.
        kind: see :class:`Kind`.
        took: seconds to its arrival, or :data:`LOST`.
    """

    sent: float
    source: str
    target: str
    kind: Kind
    took: float = LOST


def kind_of(data: bytes, sender: str, codec: Codec) -> Kind:
    """Say what a packet of ``sender`` is for. News that rides on a ping makes it no gossip."""
    try:
        messages = codec.unpack_untrusted(data)
    except DecodeError:
        return Kind.OTHER
    for message in messages:
        if isinstance(message, Ping):
            return Kind.PROBE if message.source == sender else Kind.INDIRECT
        if isinstance(message, Ack):
            return Kind.PROBE
        if isinstance(message, IndirectPing | Nack):
            return Kind.INDIRECT
    if any(isinstance(message, _CLAIMS) for message in messages):
        return Kind.GOSSIP
    return Kind.OTHER


class Journeys:
    """Brings what was sent together with what arrived.

    Attributes:
        all: in the order in which they were sent; a copy stands after its packet.
    """

    def __init__(self) -> None:
        self.all: list[Journey] = []
        self._under_way: dict[tuple[str, str], list[tuple[bytes, Journey]]] = {}
        self._arrived: dict[tuple[str, str], tuple[bytes, Journey]] = {}

    def send(self, time: float, source: str, target: str, data: bytes) -> None:
        """A packet sets out."""
        journey = Journey(time, source, target, kind_of(data, source, reader_of(data)))
        self.all.append(journey)
        self._under_way.setdefault((source, target), []).append((data, journey))

    def lose(self, time: float, source: str, target: str) -> None:
        """The packet that set out last goes nowhere: a loss is known when it is sent."""
        under_way = self._under_way.get((source, target))
        if under_way and under_way[-1][1].sent == time:
            under_way.pop()

    def deliver(self, time: float, source: str, target: str, data: bytes) -> None:
        """A packet arrives. One that was damaged on its way is taken for the oldest."""
        pair = source, target
        under_way = self._under_way.get(pair, ())
        for at, (sent, _) in enumerate(under_way):
            if sent == data:
                self._arrive(time, pair, at)
                return
        before = self._arrived.get(pair)
        if before is not None and before[0] == data:
            journey = before[1]
            self.all.append(attrs.evolve(journey, took=time - journey.sent))
        elif under_way:
            self._arrive(time, pair, 0)

    def _arrive(self, time: float, pair: tuple[str, str], at: int) -> None:
        data, journey = self._under_way[pair].pop(at)
        journey.took = time - journey.sent
        self._arrived[pair] = data, journey

    def stream(self, time: float, source: str, target: str, *, arrives: bool) -> None:
        """Something of a stream; how long it took is not in the trace and not shown."""
        self.all.append(Journey(time, source, target, Kind.STREAM, 0.0 if arrives else LOST))


CALM_SECONDS: Final = 1.0
"""Agreement that lasts shorter than this is no milestone: while members join, it comes and goes."""

_ACTS: Final = frozenset(("send", "deliver", "dial", "stream", "event", "end"))
"""Kinds of records in which a node does something: such a node began before, if nobody said so."""


class Life(NamedTuple):
    """A process began, or ended."""

    time: float
    name: str
    begins: bool
    how: str


class Heard(NamedTuple):
    """A member came to believe something of another."""

    time: float
    observer: str
    belief: Belief


class Fault(NamedTuple):
    """The test did something to the cluster, or noted something."""

    time: float
    names: str
    text: str


class Story:
    """What happened, in the words of the page.

    Attributes:
        names: every member that ever ran, in the order of their first starts.
        changes: lives and beliefs, in the order in which they came about.
        faults: what was done to the cluster.
        spread: how the news of each member's end spread.
        agreements: moments at which all came to be right about all, for a while at least.
        shares: ``(time, share of beliefs that are right)`` after every change of it.
        end: virtual seconds of the last record.
    """

    def __init__(self) -> None:
        self.names: list[str] = []
        self.changes: list[Life | Heard] = []
        self.faults: list[Fault] = []
        self.spread = Spread()
        self.agreements: list[float] = []
        self.shares: list[tuple[float, float]] = []
        self.end = 0.0
        self._journeys = Journeys()
        self._known: set[str] = set()
        self._homes: dict[str, str] = {}
        self._settled_at: float | None = None

    @property
    def journeys(self) -> list[Journey]:
        """Packets and pieces of streams, by the time at which they set out."""
        return sorted(self._journeys.all, key=lambda journey: journey.sent)

    @property
    def rumours(self) -> list[Rumour]:
        """In the order in which they began."""
        return self.spread.rumours

    def read(self, trace: Iterable[Record]) -> Story:
        """Take records in, in the order of their times; returns itself."""
        for time, kind, node, other, data in trace:
            self.end = time
            if kind in _ACTS and node not in self._known:
                self._begin(time, node, "", "before the trace")
            if kind == "send":
                self._packet(time, node, other, data)
            elif kind == "deliver":
                self._delivery(time, node, other, data)
            elif kind == "lose":
                target = self._member(other)
                if target is not None:
                    self._journeys.lose(time, node, target)
            elif kind in ("dial", "stream"):
                self._piece(time, node, other)
            elif isinstance(data, str):
                self._happening(time, kind, node, other, data)
        self._settle(self.end + CALM_SECONDS)
        return self

    def _member(self, other: str) -> str | None:
        """The member behind a name, or behind the address of one that has ended."""
        return other if other in self._known else self._homes.get(other)

    def _packet(self, time: float, node: str, other: str, data: bytes | str) -> None:
        target = self._member(other)
        if target is not None and isinstance(data, bytes):
            self._journeys.send(time, node, target, data)

    def _delivery(self, time: float, node: str, other: str, data: bytes | str) -> None:
        source = self._member(other)
        if source is not None and isinstance(data, bytes):
            self._journeys.deliver(time, source, node, data)

    def _piece(self, time: float, node: str, other: str) -> None:
        target = self._member(other)
        if target is not None:
            arrives = self.spread.is_running(target)
            self._journeys.stream(time, node, target, arrives=arrives)

    def _happening(self, time: float, kind: str, node: str, other: str, text: str) -> None:
        if kind == "start":
            self._begin(time, node, other, text)
        elif kind == "end":
            self.changes.append(Life(time, node, begins=False, how=text))
            self.spread.down(time, node)
        elif kind == "event":
            belief = read_belief(text, self._known)
            if belief is None:
                return
            self.changes.append(Heard(time, node, belief))
            self.spread.believe(time, node, belief.subject, belief.state)
        else:
            self.faults.append(Fault(time, node, text))
            return
        self._settle(time)

    def _begin(self, time: float, name: str, address: str, how: str) -> None:
        if address:
            self._homes[address] = name
        if name not in self._known:
            self._known.add(name)
            self.names.append(name)
        self.changes.append(Life(time, name, begins=True, how=how))
        self.spread.up(time, name)

    def _settle(self, time: float) -> None:
        """Draw the share of right beliefs, and see whether agreement has lasted."""
        share = self.spread.share
        if not self.shares or self.shares[-1][1] != share:
            self.shares.append((time, share))
        since = self._settled_at
        if since is not None and time - since >= CALM_SECONDS and since not in self.agreements[-1:]:
            self.agreements.append(since)
        if not self.spread.is_settled:
            self._settled_at = None
        elif self._settled_at is None:
            self._settled_at = time


_STEP: Final = re.compile(r"(\S+) amount (\S+) for (\S+) s")
"""What a played scenario notes of each of its steps, zeros and all."""


class Milestone(NamedTuple):
    """One line of the list beside the picture.

    Attributes:
        time: virtual seconds.
        tone: what it is, for its colour: ``start``, ``end``, ``suspect``, ``failed``, ``left``,
            ``alive``, ``agreed``, ``fault`` or ``broken``.
        name: the member it is about; "" when it is about all.
        text: the line itself.
    """

    time: float
    tone: str
    name: str
    text: str


def milestones(story: Story) -> list[Milestone]:
    """All of them, in the order of their times."""
    found = [*_lives(story)]
    found += [
        Milestone(time, "fault", "", _fault_text(names, text)) for time, names, text in story.faults
    ]
    for rumour in story.rumours:
        found += _steps(rumour)
    found += [
        Milestone(time, "agreed", "", "all running members agree") for time in story.agreements
    ]
    return sorted(found, key=lambda milestone: milestone.time)


def _lives(story: Story) -> Iterator[Milestone]:
    seen: set[str] = set()
    for change in story.changes:
        if not isinstance(change, Life):
            continue
        time, name, begins, how = change
        if begins:
            again = "starts again" if name in seen else "starts"
            yield Milestone(time, "start", name, f"{name} {again}")
        else:
            what = {"crash": "crashes", "left": "ends after its goodbye", "": "ends"}
            yield Milestone(time, "end", name, f"{name} {what.get(how, f'ends: {how}')}")
        seen.add(name)


def _fault_text(names: str, text: str) -> str:
    """A step of a scenario in the words of the scenario; anything else after the member's name."""
    step = _STEP.fullmatch(text)
    if step is None:
        return f"{names}: {text}" if names else text
    kind, amount, seconds = step.groups()
    words = [kind, names]
    words += [f"amount={amount}"] if amount != "0" else []
    words += [f"for {seconds} s"] if seconds.strip("0.") else []
    return " ".join(word for word in words if word)


def breaches(findings: Findings | None, end: float) -> list[Milestone]:
    """Where rules were broken; what was found after the last record is shown at the ``end``."""
    return [
        Milestone(min(each.time, end), "broken", "", f"rule broken: {each.checker}: {each.text}")
        for each in (findings.violations if findings else ())
    ]


def _steps(rumour: Rumour) -> Iterator[Milestone]:
    name = rumour.subject
    since = rumour.began if rumour.ended_at is None else rumour.ended_at
    wrongly = " wrongly" if rumour.is_false else ""
    if rumour.suspected_at is not None:
        text = f"{rumour.suspected_by} is the first to suspect {name}{wrongly}"
        yield Milestone(rumour.suspected_at, "suspect", name, text)
    if rumour.failed_at is not None:
        text = f"{rumour.failed_by} is the first to declare {name} failed{wrongly}"
        yield Milestone(rumour.failed_at, "failed", name, text)
    if rumour.left_at is not None:
        yield Milestone(rumour.left_at, "left", name, f"{name} is first seen as left")
    if rumour.known_at is not None:
        what = "left" if rumour.left_at is not None else "failed"
        after = (
            f", {rumour.known_at - since:.2f} s after its end" if since < rumour.known_at else ""
        )
        text = f"all others know that {name} has {what}{after}"
        yield Milestone(rumour.known_at, what, name, text)
    if rumour.refuted_at is not None:
        text = f"{name} is cleared: all hold it for alive"
        yield Milestone(rumour.refuted_at, "alive", name, text)
