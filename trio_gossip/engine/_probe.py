"""Is a member there? It is asked by packets, through helpers and by stream, until it answers or the
time is over.

:class:`Probe` has the ways and keeps all that is under way. Its subclasses say when which way is
taken, and what an answer or a silence means.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from enum import Enum, auto
from functools import partial
from typing import TYPE_CHECKING, ClassVar, Final

from trio_gossip._model.errors import PeerUnreachableError
from trio_gossip._model.failures import Evidence
from trio_gossip._util.lru import LRUDict
from trio_gossip.codec.messages import BUDGET_MS_MAX, IndirectPing, Ping, Suspect

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.members import Member
    from trio_gossip.codec.messages import Ack, Claim, Nack
    from trio_gossip.engine._context import Context
    from trio_gossip.engine._streams.exchanges import Streams
    from trio_gossip.engine.membership._table import Entry
    from trio_gossip.engine.outputs import ExchangeId, Token

QUESTIONS_MAX: Final = 4096
"""Pings, relays and goodbyes that may wait for an answer at once. A further one is not asked: a
probe or relay does not happen, and ``ping`` raises ``PeerUnreachableError``."""

RESERVED: Final = 1024
"""Places among them that the search for thousands of missing members leaves to others."""

FINISHED_MAX: Final = 256
"""Ended questions to helpers that are remembered: what they still say counts as late and not
as forged; the one that ended first is forgotten."""

LOOK_FOR_SECONDS: Final = 1.5
"""Seconds that a member has to answer which the application looks for."""

LOOK_FOR_PINGS: Final = 3
"""Pings that it gets in them, beside a stream."""


class Way(Enum):
    """How an answer has come."""

    DIRECT = auto()
    HELPER = auto()
    STREAM = auto()


class Probe(ABC):
    """The question whether one member is at one address. After :meth:`end` nothing is called.

    Attributes:
        began: engine time at which this was made.
        sequence: the number in our pings, while they have no answer.
        helpers: by the number that each was given. A helper is known by it, wherever its packets
            come from.
        nacks: what the helpers found that did not reach the member, by their names.
        stream: the exchange of the stream ping that is under way.
        dials: how many streams were tried.
    """

    compares: ClassVar[bool] = False
    """Whether the pings bring a summary of what we know, and so get one back."""

    def __init__(self, probes: ProbeTable, name: str, address: Address, reserved: int = 0) -> None:
        self._probes = probes
        self._context = probes.context
        self._reserved = reserved
        probes.last_id = self.id = probes.last_id + 1
        self.name = name
        self.address = address
        self.began = self._context.now
        self.sequence: int | None = None
        self.helpers: dict[int, Member] = {}
        self.nacks: dict[str, Evidence] = {}
        self.stream: ExchangeId | None = None
        self.dials = 0

    # -- the ways -----------------------------------------------------------------------

    def number(self) -> int | None:
        """The number that an answer has to bear; None when too many questions are open."""
        if self.sequence is None:
            self.sequence = self._probes.draw(self, self._reserved)
        return self.sequence

    def ping(self, held: Claim | None = None, *, piggyback: bool = False) -> None:
        """Ask by a packet, with what is ``held`` against the member or else with queued news.

        A suspicion goes behind the ping, by which the packet is read before others. A verdict goes
        first: its receiver may take us for a stranger, which gets no more bytes than it sent, and
        the refutation matters more than the ack.
        """
        context, sequence = self._context, self.number()
        if sequence is None:
            return
        summary = self._probes.summary() if self.compares else b""
        ping = Ping(sequence, self.name, context.name, None, summary)
        if held is None:
            context.outbox.packet(self.address, self.name, ping, piggyback=piggyback)
        else:
            both = (ping, held) if type(held) is Suspect else (held, ping)
            context.outbox.packet(self.address, self.name, *both, piggyback=False)

    def ping_indirect(
        self, helpers: Iterable[Entry], seconds: float, *, piggyback: bool
    ) -> list[str]:
        """Have others ask, and say within ``seconds`` what they found. Returns their names."""
        context = self._context
        budget = min(max(int(1000 * seconds), 0), BUDGET_MS_MAX)
        asked: list[str] = []
        for entry in helpers:
            sequence = self._probes.draw(self)
            if sequence is None:
                break
            helper = self.helpers[sequence] = entry.member
            asked.append(helper.name)
            request = IndirectPing(sequence, self.name, self.address, context.name, budget)
            context.outbox.packet(helper.address, helper.name, request, piggyback=piggyback)
        return asked

    def dial(self, member: Member, patience: float) -> None:
        """Ask by stream, unless one is under way or the settings forbid it."""
        streams = self._probes.streams
        if self.stream is None and streams.may_ping(member):
            self.dials += 1
            self.stream = streams.ping(member, patience, self._dialled)

    def wait(self, until: float) -> None:
        """Have :meth:`step` called then, instead of at the time that was set before."""
        self._probes.waiting[self.id] = self
        self._context.timers.set(("probe_step", self.id), max(until, self._context.now))

    def end(self) -> None:
        """Nobody wants to know any more."""
        probes = self._probes
        probes.release(self.sequence)
        for sequence in self.helpers:
            probes.release(sequence)
        if probes.waiting.pop(self.id, None) is not None:
            self._context.timers.cancel(("probe_step", self.id))
        if self.stream is not None:
            probes.streams.cancel(self.stream)
            self.stream = None

    @property
    def is_stalled(self) -> bool:
        """Whether the member's host has taken our stream, and the process has not answered."""
        return self.stream is not None and self._probes.streams.is_connected(self.stream)

    def tried(self) -> tuple[str, ...]:
        """The ways that were taken, as events name them."""
        relayed = ("relayed",) if self.helpers else ()
        return ("direct", *relayed, *(("stream",) if self.dials else ()))

    def _dialled(self, found: Evidence | None) -> None:
        self.stream = None
        if found is None:
            self.answered(Way.STREAM)
        else:
            self.stream_failed(found)

    # -- what comes of it ---------------------------------------------------------------

    @abstractmethod
    def answered(self, way: Way) -> None:
        """The member is there."""

    def helper_answered(self, helper: str, ack: Ack) -> None:
        """A helper has reached the member."""
        self.answered(Way.HELPER)

    def helper_failed(self, helper: str) -> None:
        """A helper has not reached the member; ``nacks`` has what it found."""

    def stream_failed(self, found: Evidence) -> None:
        """The stream brought no answer."""

    def port_closed(self) -> None:
        """While this waits, the member's host says that nobody takes packets there (ICMP)."""

    def step(self) -> None:
        """The time of :meth:`wait` has come."""


class SimpleProbe(Probe):
    """The plain question: pings in even steps, until ``done`` hears whether one was answered."""

    def start(
        self, done: Callable[[bool], None], seconds: float, pings: int, held: Claim | None = None
    ) -> None:
        """Send the first ping."""
        self._done = done
        self._pause = seconds / pings
        self._pings = pings
        self._held = held
        self.step()

    def step(self) -> None:
        if self._pings:
            self._pings -= 1
            self.wait(self._context.now + self._pause)
            self.ping(self._held)
        else:
            self.end()
            self._done(False)

    def answered(self, way: Way) -> None:
        self.end()
        self._done(True)


class ProbeTable:
    """Leads each answer and each timer to the asking that waits for it.

    The numbers are random, 32 bits: nobody can forge the answer to a question that it has not seen.
    memberlist counts them up from 1.
    """

    summary: Callable[[], bytes]
    """What we know, in short. Repair is made later, as it asks members itself."""

    def __init__(self, context: Context, streams: Streams) -> None:
        self.context = context
        self.streams = streams
        self.last_id = 0
        """How many askings there have been."""
        self.waiting: dict[int, Probe] = {}
        """Those that have a timer, by their ids."""
        self._numbers: dict[int, Probe] = {}
        self._finished: LRUDict[int, None] = LRUDict()

    def __len__(self) -> int:
        """How many numbers wait for an answer."""
        return len(self._numbers)

    def time(self, member: Member, token: Token) -> None:
        """Ping a member once for the application; completes with seconds or with an error."""
        context, probe = self.context, SimpleProbe(self, member.name, member.address)

        def done(has_answered: bool) -> None:
            if has_answered:
                context.outbox.complete(token, context.now - probe.began)
            else:
                text = f"{member.name} did not answer within {context.config.probe_timeout} s"
                context.outbox.complete(token, error=PeerUnreachableError(text))

        if probe.number() is None:
            context.outbox.complete(
                token, error=PeerUnreachableError("too many questions are open")
            )
        else:
            probe.start(done, context.config.probe_timeout, 1)

    def look_for(self, member: Member, token: Token) -> None:
        """Ask for a member that need not be in the table; completes with whether it answered."""
        context, probe = self.context, SimpleProbe(self, member.name, member.address)
        probe.dial(member, LOOK_FOR_SECONDS)
        probe.start(partial(context.outbox.complete, token), LOOK_FOR_SECONDS, LOOK_FOR_PINGS)

    def draw(self, probe: Probe, reserved: int = 0) -> int | None:
        """A new number; None when no more than ``reserved`` places are left."""
        context = self.context
        if len(self._numbers) >= QUESTIONS_MAX - reserved:
            context.counters.increment("questions_full")
            return None
        sequence = context.rng.getrandbits(32)
        while sequence in self._numbers:
            sequence = context.rng.getrandbits(32)
        self._numbers[sequence] = probe
        return sequence

    def release(self, sequence: int | None) -> None:
        """No answer with this number is wanted any more."""
        probe = None if sequence is None else self._numbers.pop(sequence, None)
        if sequence is None or probe is None:
            return
        if sequence == probe.sequence:
            probe.sequence = None
        else:
            self._finished.put(sequence, None, FINISHED_MAX)

    def on_ack(self, ack: Ack, source: Address) -> tuple[Address, bool] | None:
        """An ack arrived. Returns where its sender is reached and whether that member had our
        summary; None if nobody waits for it.
        """
        context = self.context
        probe = self._numbers.get(ack.sequence)
        if probe is None:
            context.counters.increment("ack_unexpected")
            return None
        self.release(ack.sequence)
        helper = probe.helpers.get(ack.sequence)
        if helper is not None:
            source = context.learn_source(source, helper.address)
            probe.helper_answered(helper.name, ack)
            return source, False
        if probe.compares:  # other pings go where members may not be, to find that out
            source = context.learn_source(source, probe.address)
        probe.answered(Way.DIRECT)
        return source, probe.compares and source == probe.address

    def on_nack(self, nack: Nack) -> None:
        """A nack arrived. Most askings end before all helpers have spoken, with the first answer
        or with as many findings as are needed: the nacks after that are late.
        """
        context = self.context
        probe = self._numbers.get(nack.sequence)
        helper = None if probe is None else probe.helpers.get(nack.sequence)
        if probe is None and nack.sequence in self._finished:
            context.counters.increment("nack_late")
        elif probe is None or helper is None or helper.name in probe.nacks:
            context.counters.increment("nack_unexpected")
        else:
            probe.nacks[helper.name] = context.effective_evidence(Evidence(nack.evidence))
            probe.helper_failed(helper.name)

    def port_closed(self, address: Address) -> None:
        """A host says that nobody takes packets at this address (ICMP)."""
        for probe in [each for each in self.waiting.values() if each.address == address]:
            if probe.id in self.waiting:  # the one before may have ended it
                probe.port_closed()

    def step(self, which: int) -> None:
        """Timer: an asking has waited as long as it wanted to."""
        self.waiting.pop(which).step()
