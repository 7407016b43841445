"""Extraction of the replay page's data from a trace in one pass: packets, views and milestones."""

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
"""Transit time that marks a packet as lost."""

_CLAIMS: Final = (Alive, Suspect, Dead, Broadcast, Announce)


class PacketKind(IntEnum):
    """The purpose of a packet. The page's scripts depend on these numbers."""

    PROBE = 0
    """A direct ping, or an ack."""
    INDIRECT = 1
    """A ping-req, a ping sent on behalf of another member, or a nack."""
    GOSSIP = 2
    """Only claims and broadcasts."""
    STREAM = 3
    """A connection attempt, or a chunk of a stream."""
    OTHER = 4
    """Application messages, leave messages, and packets that cannot be decoded."""


@attrs.define
class Journey:
    """The transit of one packet, or of one chunk of a stream, between two named members.

    Attributes:
        sent: The virtual time of sending, in seconds.
        took: Seconds until arrival, or :data:`LOST`.
    """

    sent: float
    source: str
    target: str
    kind: PacketKind
    took: float = LOST


def kind_of(data: bytes, sender: str, codec: Codec) -> PacketKind:
    """Classify a packet from ``sender``. A ping with piggybacked updates still counts as a ping."""
    try:
        messages = codec.unpack_untrusted(data)
    except DecodeError:
        return PacketKind.OTHER
    for message in messages:
        if isinstance(message, Ping):
            return PacketKind.PROBE if message.source == sender else PacketKind.INDIRECT
        if isinstance(message, Ack):
            return PacketKind.PROBE
        if isinstance(message, IndirectPing | Nack):
            return PacketKind.INDIRECT
    if any(isinstance(message, _CLAIMS) for message in messages):
        return PacketKind.GOSSIP
    return PacketKind.OTHER


class Journeys:
    """A matcher that pairs the trace's ``send`` records with its ``deliver`` records.

    Attributes:
        all: The journeys in order of sending. A duplicate appears after its original.
    """

    def __init__(self) -> None:
        self.all: list[Journey] = []
        self._in_flight: dict[tuple[str, str], list[tuple[bytes, Journey]]] = {}
        self._arrived: dict[tuple[str, str], tuple[bytes, Journey]] = {}

    def send(self, time: float, source: str, target: str, data: bytes) -> None:
        """Record that a packet was sent."""
        journey = Journey(time, source, target, kind_of(data, source, reader_of(data)))
        self.all.append(journey)
        self._in_flight.setdefault((source, target), []).append((data, journey))

    def lose(self, time: float, source: str, target: str) -> None:
        """Mark the most recently sent packet as lost. Losses are decided at the time of sending."""
        in_flight = self._in_flight.get((source, target))
        if in_flight and in_flight[-1][1].sent == time:
            in_flight.pop()

    def deliver(self, time: float, source: str, target: str, data: bytes) -> None:
        """Record an arrival. A corrupted packet is matched with the oldest packet in flight."""
        pair = source, target
        in_flight = self._in_flight.get(pair, ())
        for at, (sent, _) in enumerate(in_flight):
            if sent == data:
                self._arrive(time, pair, at)
                return
        before = self._arrived.get(pair)
        if before is not None and before[0] == data:
            journey = before[1]
            self.all.append(attrs.evolve(journey, took=time - journey.sent))
        elif in_flight:
            self._arrive(time, pair, 0)

    def _arrive(self, time: float, pair: tuple[str, str], at: int) -> None:
        data, journey = self._in_flight[pair].pop(at)
        journey.took = time - journey.sent
        self._arrived[pair] = data, journey

    def stream(self, time: float, source: str, target: str, *, arrives: bool) -> None:
        """Record stream activity. Its transit time is not in the trace and is not shown."""
        self.all.append(Journey(time, source, target, PacketKind.STREAM, 0.0 if arrives else LOST))


CALM_SECONDS: Final = 1.0
"""Minimum duration of agreement that counts as a milestone. Agreement flaps while members join."""

_ACTS: Final = frozenset(("send", "deliver", "dial", "stream", "event", "end"))
"""Kinds of record that prove a member is running, even if the trace lacks its ``start`` record.
``lose`` is not needed: a loss is shown only for a packet whose ``send`` came before it.
"""


class ProcessChange(NamedTuple):
    """The start or end of a process."""

    time: float
    name: str
    begins: bool
    how: str


class BeliefChange(NamedTuple):
    """A change in one member's view of another."""

    time: float
    observer: str
    belief: Belief


class FaultNote(NamedTuple):
    """An action of the test, or a note in the trace."""

    time: float
    names: str
    text: str


class Story:
    """The history of a run, in the form that the page needs.

    Attributes:
        names: Every member that ever ran, in order of first start.
        changes: Process starts and ends and view changes, in chronological order.
        faults: The faults injected into the cluster.
        spread: The dissemination of each member's failure or leave.
        agreements: The times at which all views became correct and stayed so for at least
            :data:`CALM_SECONDS`.
        shares: ``(time, fraction of beliefs that are correct)`` after every change of that
            fraction.
        end: The virtual time of the last record, in seconds.
    """

    def __init__(self) -> None:
        self.names: list[str] = []
        self.changes: list[ProcessChange | BeliefChange] = []
        self.faults: list[FaultNote] = []
        self.spread = Spread()
        self.agreements: list[float] = []
        self.shares: list[tuple[float, float]] = []
        self.end = 0.0
        self._journeys = Journeys()
        self._known: set[str] = set()
        self._name_by_address: dict[str, str] = {}
        self._settled_at: float | None = None

    @property
    def journeys(self) -> list[Journey]:
        """Return the packets and stream chunks, sorted by the time of sending."""
        return sorted(self._journeys.all, key=lambda journey: journey.sent)

    @property
    def rumours(self) -> list[Rumour]:
        """Return the rumours in the order in which they started."""
        return self.spread.rumours

    def read(self, trace: Iterable[Record]) -> Story:
        """Consume records in chronological order, and return this object."""
        for time, kind, node, other, data in trace:
            self.end = time
            if kind in _ACTS and node not in self._known:
                # The trace may have been cut, and lack the start of a member that is running.
                self._start(time, node, "", "before the trace")
            if kind in ("send", "deliver", "lose", "dial", "stream"):
                self._traffic(time, kind, node, other, data)
            elif isinstance(data, str):  # the remaining kinds carry text; bytes cannot be shown
                self._other_record(time, kind, node, other, data)
        self._settle(self.end + CALM_SECONDS)
        return self

    def _traffic(self, time: float, kind: str, node: str, other: str, data: bytes | str) -> None:
        # The trace names a process that has ended by its address.
        peer = other if other in self._known else self._name_by_address.get(other)
        if peer is None:
            return
        if kind == "send" and isinstance(data, bytes):
            self._journeys.send(time, node, peer, data)
        elif kind == "deliver" and isinstance(data, bytes):
            self._journeys.deliver(time, peer, node, data)
        elif kind == "lose":
            self._journeys.lose(time, node, peer)
        elif kind in ("dial", "stream"):
            self._journeys.stream(time, node, peer, arrives=self.spread.is_running(peer))

    def _other_record(self, time: float, kind: str, node: str, other: str, text: str) -> None:
        if kind == "start":
            self._start(time, node, other, text)
        elif kind == "end":
            self.changes.append(ProcessChange(time, node, begins=False, how=text))
            self.spread.down(time, node)
        elif kind == "event":
            belief = read_belief(text, self._known)
            if belief is None:
                return
            self.changes.append(BeliefChange(time, node, belief))
            self.spread.believe(time, node, belief.subject, belief.state)
        else:
            self.faults.append(FaultNote(time, node, text))
            return
        self._settle(time)

    def _start(self, time: float, name: str, address: str, how: str) -> None:
        if address:
            self._name_by_address[address] = name
        if name not in self._known:
            self._known.add(name)
            self.names.append(name)
        self.changes.append(ProcessChange(time, name, begins=True, how=how))
        self.spread.up(time, name)

    def _settle(self, time: float) -> None:
        """Record the fraction of correct beliefs, and check whether agreement has lasted."""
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
"""Pattern of the record that a scenario adds for each step, which includes zero values."""


class Milestone(NamedTuple):
    """A line in the event list beside the diagram.

    Attributes:
        time: The virtual time in seconds.
        tone: The category, which selects the colour: ``start``, ``end``, ``suspect``, ``failed``,
            ``left``, ``alive``, ``agreed``, ``fault`` or ``broken``.
        name: The member concerned, or "" for the whole cluster.
    """

    time: float
    tone: str
    name: str
    text: str


def milestones(story: Story) -> list[Milestone]:
    """Return all milestones in chronological order."""
    found = [*_process_milestones(story)]
    found += [
        Milestone(time, "fault", "", _fault_text(names, text)) for time, names, text in story.faults
    ]
    for rumour in story.rumours:
        found += _steps(rumour)
    found += [
        Milestone(time, "agreed", "", "all running members agree") for time in story.agreements
    ]
    return sorted(found, key=lambda milestone: milestone.time)


def _process_milestones(story: Story) -> Iterator[Milestone]:
    seen: set[str] = set()
    for change in story.changes:
        if not isinstance(change, ProcessChange):
            continue
        time, name, begins, how = change
        if begins:
            again = "restarts" if name in seen else "starts"
            yield Milestone(time, "start", name, f"{name} {again}")
        else:
            what = {"crash": "crashes", "left": "exits after leaving", "": "ends"}
            yield Milestone(time, "end", name, f"{name} {what.get(how, f'ends: {how}')}")
        seen.add(name)


def _fault_text(names: str, text: str) -> str:
    """Format a scenario step as the scenario does. Prefix other text with the member's name."""
    step = _STEP.fullmatch(text)
    if step is None:
        return f"{names}: {text}" if names else text
    kind, amount, seconds = step.groups()
    words = [kind, names]
    words += [f"amount={amount}"] if amount != "0" else []
    words += [f"for {seconds} s"] if seconds.strip("0.") else []
    return " ".join(word for word in words if word)


def breaches(findings: Findings | None, end: float) -> list[Milestone]:
    """Return a milestone per violation. Those found after the last record are shown at ``end``."""
    return [
        Milestone(
            min(violation.time, end),
            "broken",
            "",
            f"violation: {violation.checker}: {violation.text}",
        )
        for violation in (findings.violations if findings else ())
    ]


def _steps(rumour: Rumour) -> Iterator[Milestone]:
    """Yield a milestone for each stage that a rumour has reached."""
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
        # The others can know of a leave before the process ends, which leaves no delay to show.
        after = ""
        if since < rumour.known_at:
            after = f", {rumour.known_at - since:.2f} s after its end"
        text = f"all others know that {name} has {what}{after}"
        yield Milestone(rumour.known_at, what, name, text)
    if rumour.refuted_at is not None:
        text = f"{name} is cleared: all members see it as alive"
        yield Milestone(rumour.refuted_at, "alive", name, text)
