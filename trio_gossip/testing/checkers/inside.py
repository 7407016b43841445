"""What checkers look into: packets, decoded once for all of them, and the inside of an engine."""

# This is the one place where they see more than an engine says and sends: how long it really
# waited, what it still keeps. Nothing there is ever changed.
# pyright: reportPrivateUsage=false

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final

from trio_gossip.codec import DecodeError
from trio_gossip.codec._registry import reader_of
from trio_gossip.codec.messages import (
    Alive,
    Announce,
    Broadcast,
    Dead,
    IndirectPing,
    Leave,
    Message,
    Ping,
    ServiceNews,
    Suspect,
)
from trio_gossip.engine._detector.fast_probe import Look
from trio_gossip.engine._detector.lifeguard import Suspicion
from trio_gossip.engine._detector.scheduler import ProbeScheduler
from trio_gossip.engine._detector.tracker import SuspicionTracker

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip.engine._claims.policy import BaseSuspicion
    from trio_gossip.engine._context import Context
    from trio_gossip.engine._probe import Probe
    from trio_gossip.testing.simulation.process import Process
    from trio_gossip.testing.simulation.simulation import Simulation


PACKETS_REMEMBERED: Final = 1024
"""Decoded packets that are kept for the next checker; the least used goes."""

PING: Final = Ping.code

INDIRECT_PING: Final = IndirectPing.code

NEWS: Final = frozenset(
    (
        Alive.code,
        Suspect.code,
        Dead.code,
        Broadcast.code,
        Announce.code,
        Leave.code,
        ServiceNews.code,
    )
)
"""Messages that can change a table or have to be told on."""

_LONG_HEAD: Final = b"\x98"
"""First byte of an array with more than 23 items: its length is in the next byte."""

_TWO_ITEMS: Final = 0x82
"""First byte of an array of two: the version and one message."""

_NATIVE: Final = 0x80
"""Packets of the native wire begin at least so high, and others below."""


def first_code(data: bytes) -> int:
    """The code of the first message of a well-formed packet, without decoding it; -1 when there is
    none.
    """
    if data and data[0] < _NATIVE:
        return getattr(next(iter(messages_of(data)), None), "code", -1)
    at = 4 if data[:1] == _LONG_HEAD else 3
    return data[at] if len(data) > at else -1


def carries_news(data: bytes) -> bool:
    """False for a packet with one message that is no news: most of what an idle cluster sends."""
    return len(data) < 4 or data[0] != _TWO_ITEMS or data[3] in NEWS


@lru_cache(maxsize=PACKETS_REMEMBERED)
def _decoded(data: bytes) -> tuple[Message, ...] | None:
    try:
        return tuple(reader_of(data).unpack_untrusted(data))
    except DecodeError:
        return None


def messages_of(data: bytes) -> tuple[Message, ...]:
    """The messages of a packet, not to be changed; none when it is malformed."""
    return _decoded(data) or ()


def is_well_formed(data: bytes) -> bool:
    """True for a packet that a member can read."""
    return _decoded(data) is not None


def all_lives(simulation: Simulation) -> list[Process]:
    """The processes that run, and all that ever ran."""
    return [*simulation.processes.values(), *simulation.graves]


def names_ever(simulation: Simulation) -> set[str]:
    """The members that run, and all that ever ran."""
    return {process.name for process in all_lives(simulation)}


def node_of(process: Process) -> Context:
    """What the parts of an engine share, to be read only."""
    return process.engine._node


def counts(process: Process, name: str) -> bool:
    """True when ``name`` is an active member for a process."""
    row = process.engine.member(name)
    return row is not None and row.is_active


def counts_at_home(process: Process, other: Process) -> bool:
    """True when a process counts another one, at the address where it lives."""
    row = process.engine.member(other.name)
    return row is not None and row.is_active and row.address == other.address


def repairs(process: Process) -> bool:
    """True when a process compares what it knows with its peers."""
    return process.can_run and process.config.summaries and not process.engine.is_leaving


def weighs(process: Process) -> bool:
    """True when a process finds failures by evidence, False when by the rules of memberlist."""
    return process.config.detector == "evidence"


def cases_of(process: Process) -> dict[str, BaseSuspicion]:
    """The suspicions that an engine keeps, by suspect, whatever its rules."""
    return process.engine._parts.claims.suspicions


def suspicions_of(process: Process) -> dict[str, Suspicion]:
    """The suspicions that an engine keeps by the rules of memberlist, by suspect."""
    kept = cases_of(process)
    return {name: case for name, case in kept.items() if isinstance(case, Suspicion)}


def is_rechecked(process: Process, name: str) -> bool:
    """True while helpers are asked about a suspect that nobody was told of."""
    judge = process.engine._parts.claims.judge
    return isinstance(judge, SuspicionTracker) and judge._interviews[name].recheck is not None


def askings_with_timers(process: Process) -> list[Probe]:
    """What must not end by an answer alone: attempts, and the interviews of those it accuses."""
    scanner = process.engine._parts.detector
    if not isinstance(scanner, ProbeScheduler):
        return []
    interviews = scanner.inquiry._interviews.values()
    return [
        *scanner._busy.values(),
        *(each.recheck for each in interviews if each.recheck is not None),
        *(each for each in interviews if process.name in each._suspicion.found),
    ]


def looked_at(process: Process) -> dict[int, str]:
    """Whose lifelines have broken, so that a process takes a quick look, by sequence number."""
    numbers = process.engine._parts.askings._numbers
    return {number: each.name for number, each in numbers.items() if isinstance(each, Look)}


def holds_lifeline(process: Process, name: str) -> bool:
    """True while a process would hear at once that ``name`` has ended."""
    line = process.engine._parts.lifelines._ours.get(name)
    return line is not None and line.is_held


def asks_whether_it_is_back(process: Process, address: Address, tries: int) -> bool:
    """True when a process asks there for a member that is said to be back, and for the first time
    or for one up to ``tries``.
    """
    asked = process.engine._parts.returns._asked
    return any(each.address == address and each.tries <= tries for each in asked.values())


def active_of(process: Process) -> int:
    """How many members a process counts, itself included: the N of the formulas."""
    return node_of(process).table.active


def evidence_of(process: Process, name: str) -> int:
    """The highest incarnation of ``name`` that a process has admitted; 0 when it has no row."""
    entry = node_of(process).table.get(name)
    return 0 if entry is None else entry.proven


def is_open_stream(process: Process, exchange: int) -> bool:
    """True while an engine has a stream of this number."""
    streams = process.engine._parts.streams
    return streams.find(exchange) is not None


def held_records_of(process: Process) -> int:
    """Records of peers' tables that an engine holds and has not merged yet."""
    return process.engine._parts.sync.held


def held_bytes_of(process: Process) -> int:
    """Bytes of reliable messages that an engine holds and has not delivered yet."""
    return process.engine._parts.mail.held


def accusations_to_tell(process: Process) -> int:
    """How many accusations an engine has to tell, which wait beside other news of their members."""
    return sum(isinstance(key, tuple) for key in node_of(process).queue.membership._level_of)


def held_letters_of(process: Process) -> int:
    """Bytes of long broadcasts that an engine keeps for others."""
    return process.engine._parts.mail.parcels.bytes


def packet_limit_of(process: Process) -> int:
    """Most bytes in a packet of this process."""
    return node_of(process).packet_limit
