"""What goes over the network: how much, how large, how well formed; silence when all is told."""
# ruff: noqa: D102 - the hooks are described in Observer and Checker

from __future__ import annotations

from collections import Counter, defaultdict
from typing import TYPE_CHECKING, Final, TypeAlias

import attrs

from trio_gossip.codec.messages import (
    Alive,
    Announce,
    Broadcast,
    Dead,
    Leave,
    Message,
    Ping,
    ServiceNews,
    Suspect,
    Unknown,
)
from trio_gossip.engine import Complete, OpenExchange
from trio_gossip.services._state.records import Scope
from trio_gossip.testing.checkers.base import Checker, News, Row
from trio_gossip.testing.checkers.convergence import Settling
from trio_gossip.testing.checkers.expected import (
    Pace,
    lossy_limit,
    push_pull_seconds,
    transmit_limit,
)
from trio_gossip.testing.checkers.inside import (
    active_of,
    carries_news,
    is_well_formed,
    messages_of,
    node_of,
    suspicions_of,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.members import MemberState
    from trio_gossip.engine.outputs import Output
    from trio_gossip.testing.simulation.process import Process

PLAIN_SAMPLE: Final = 16
"""Of packets with a single ping or answer one in so many is decoded; of all others each."""


class PacketLimit(Checker):
    """No packet is empty, or larger than its sender's limit: the smaller of ``packet_bytes_max``
    and what its transport allows; and nobody sends one to itself. No tolerance.
    """

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        limit = min(process.packet_limit, process.config.packet_bytes_max)
        if 0 < len(data) <= limit and address != process.address:
            self.ok()
        else:
            self.wrong(f"{process.name} sent {len(data)} of {limit} bytes to {address}")


class WellFormed(Checker):
    """Every packet that is sent can be read by the other members, and has messages in it that
    they know. Single pings and answers are sampled, one in sixteen. No tolerance.
    """

    def begin(self) -> None:
        self._plain = 0

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        if not carries_news(data):
            self._plain += 1
            if self._plain % PLAIN_SAMPLE:
                return
        messages = messages_of(data)
        if not is_well_formed(data) or not messages:
            self.wrong(f"{process.name} sent {len(data)} bytes that nobody can read")
        elif any(type(message) is Unknown for message in messages):
            self.wrong(f"{process.name} sent a message of an unknown kind")
        else:
            self.ok()


class Amplification(Checker):
    """A stranger gets no more bytes from a process than it sent to it: nobody can turn
    a member against a third party with a forged source (QUIC's RFC 9000 allows three times
    as much before it knows an address).

    Looked at for addresses at which no process ever was and of which the sender holds no row. For
    others that it does not know, what is sent in the turn of a packet is compared with that packet.
    """

    def begin(self) -> None:
        self._places: set[Address] = set()
        self._credit: dict[tuple[Process, Address], int] = {}
        self._answer: tuple[Process, Address] | None = None
        """Which process answers which unknown address in the present turn."""
        self._left = 0

    def started(self, process: Process) -> None:
        self._places.add(process.address)

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        if after is not None:
            self._places.add(after.address)  # true or not: it is held to be a member

    def arrived(self, process: Process, data: bytes, source: Address) -> None:
        if source not in self._places:
            key = (process, source)
            self._credit[key] = self._credit.get(key, 0) + len(data)
        elif not _knows(process, source):
            self._answer, self._left = (process, source), len(data)

    def turned(self, process: Process, outputs: list[Output]) -> None:
        self._answer = None

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        if address in self._places:
            if self._answer == (process, address) and not _knows(process, address):
                self._left -= len(data)
                if self._left < 0:
                    self.wrong(f"{process.name} answers {address}, unknown to it, with more bytes")
                else:
                    self.ok()
            return
        key = (process, address)
        credit = self._credit[key] = self._credit.get(key, 0) - len(data)
        if credit < 0:
            self.wrong(f"{process.name} sent {-credit} bytes more to {address} than came from it")
        else:
            self.ok()


def _knows(process: Process, address: Address) -> bool:
    return node_of(process).table.knows_address(address)


Rumour: TypeAlias = "tuple[object, ...]"


def is_retold(messages: Sequence[Message], *, answering: bool) -> bool:
    """True for broadcasts that are sent again to a member that missed them: no gossip, but an
    answer that begins with one.
    """
    return answering and bool(messages) and isinstance(messages[0], Broadcast | Announce)


def _asks_back(messages: Sequence[Message]) -> bool:
    """True for a goodbye that each member is told by itself, and has to answer."""
    return (
        len(messages) > 1
        and isinstance(messages[0], Dead)
        and messages[0].is_goodbye
        and isinstance(messages[1], Ping)
    )


@attrs.define
class _Teller:
    """What one process has told, and what its limit follows from."""

    sent: Counter[Rumour] = attrs.Factory(Counter["Rumour"])
    removed: dict[str, float] = attrs.Factory(dict[str, float])
    """When members went out of its table."""
    peak: int = 1
    """The most members that it has counted."""
    lossy: bool = False
    """It was found to lose packets, once."""
    verdicts: set[tuple[Address, Rumour]] = attrs.Factory(set[tuple["Address", "Rumour"]])
    """The members that it has told directly that others have ended."""


class SendsPerRumour(Checker):
    """A process sends one piece of news at most ``retransmit_mult * ceil(log10(N + 1))`` times
    (SWIM section 5), N being the most members that it has counted; and never more often than the
    floors that its configuration sets, of which the higher one counts once it was found to lose
    packets.

    What goes directly to one member is not gossip and not counted: a broadcast that it has missed,
    an accusation in a ping of its target (Lifeguard's buddy system), and a claim at the head of a
    packet if that may be an answer (something arrived in that turn), an introduction (the sender's
    own claim) or is about the very member at that address; nor the verdict that a process has
    ended, with its accusation, once to each member. What a process has forgotten with the tombstone
    of a member is news again, as is an accusation with other accusers or other evidence.
    And each record that repair has told a peer, which the process counts, excuses one more.
    """

    def begin(self) -> None:
        self._tellers: defaultdict[Process, _Teller] = defaultdict(_Teller)

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        # In the middle of a turn: the engine sets its limit when the change is complete.
        teller = self._tellers[process]
        teller.peak = max(teller.peak, active_of(process))
        now = process.engine.time
        if after is None:
            teller.removed[name] = now
        elif now - teller.removed.pop(name, now) >= process.config.tombstone_time:
            for rumour in [each for each in teller.sent if each[1] == name]:
                del teller.sent[rumour]

    def news_sent(self, process: Process, news: News, address: Address, *, answering: bool) -> None:
        if is_retold(news, answering=answering) or self._is_verdict(process, news, address):
            return
        head = news[0] if news else None
        for position, message in enumerate(news):
            rumour = _rumour(message)
            if rumour is None:
                continue
            if isinstance(message, Alive | Suspect | Dead) and (
                answering or self._is_direct(process, message, address) or _asks_back(news)
                if position == 0
                else isinstance(head, Ping) and message.name == head.target
            ):
                continue
            self._count(process, rumour)

    def _is_verdict(self, process: Process, messages: Sequence[Message], address: Address) -> bool:
        """True the first time that a process tells a member how it found out that another ended."""
        if len(messages) != 2:
            return False
        accusation, verdict = messages
        if (
            not isinstance(accusation, Suspect)
            or not isinstance(verdict, Dead)
            or not accusation.name == verdict.name != verdict.accuser
            or not accusation.accuser == verdict.accuser == process.name
        ):
            return False
        told = self._tellers[process].verdicts
        rumour = (address, (verdict.name, verdict.incarnation))
        is_first = rumour not in told
        told.add(rumour)
        return is_first

    def _is_direct(self, process: Process, claim: Alive | Suspect | Dead, address: Address) -> bool:
        if type(claim) is Alive and claim.name == process.name:
            return True
        row = process.engine.member(claim.name)
        if row is None or address == row.address:
            return True  # also a claim with another address, which contradicts what is held
        return isinstance(claim, Alive) and claim.address == address

    def _count(self, process: Process, rumour: Rumour) -> None:
        teller = self._tellers[process]
        teller.sent[rumour] += 1
        count = teller.sent[rumour]
        teller.lossy |= node_of(process).losses.is_lossy
        limit = (lossy_limit if teller.lossy else transmit_limit)(process.config, teller.peak)
        # Counted anew each time: what was too much under an earlier, lower limit may not be now.
        if count > limit and (
            sum(max(0, each - limit) for each in teller.sent.values())
            > node_of(process).counters.get("repair_told", 0)
        ):
            self.wrong(f"{process.name} sent {rumour} {count} times, at most {limit} are allowed")
        else:
            self.ok()


def _rumour(message: Message) -> Rumour | None:
    """What makes a message the same piece of news; None for what is not gossiped."""
    if isinstance(message, Broadcast | Announce):
        return ("broadcast", message.origin, message.epoch, message.counter)
    if isinstance(message, Alive):
        return ("alive", message.name, message.incarnation, message.vouched_by)
    if isinstance(message, Suspect):
        found = (message.accuser, message.evidence, *message.others)
        return ("suspect", message.name, message.incarnation, *found)
    if isinstance(message, Dead):
        return ("dead", message.name, message.incarnation, message.accuser)
    return None


TOLD: Final = (Alive, Suspect, Dead, Broadcast, Announce, Leave, ServiceNews)
"""Messages that an idle cluster does not send."""

QUEUE_SECONDS: Final = 20.0
"""How long after the last change of any row news may be queued: a hundred rounds of gossip."""

REST_SECONDS: Final = 15.0
"""How long all tables must have been equal before silence is demanded: an exchange with an older
snapshot may still be under way for ``stream_timeout``."""

STREAMS_EACH: Final = 1 + len(Scope)
"""Of an exchange: one of tables, and then one of each plane of state."""


class Quiescence(Settling):
    """When nothing changes, only probes and their answers travel, and streams no oftener than
    push/pull and the tries of lost addresses have it (ringpop issue 143: two members exchange
    their tables for ever). Without summaries, each push/pull is followed by a stream for each plane
    of state. Demanded once all tables have been equal, failed and left members included, with
    nothing queued, for fifteen seconds. And the queues of all who count three members are empty
    when no row and no state has changed anywhere for twenty, unless they suspect somebody, whom one
    more may accuse.

    Not demanded while a command of an application is under way: a change of keys that nobody waits
    for any more gives back its leases a while later, one stream for each member. That commands end
    is what ``commands-complete`` is for. Nor before each process has had a whole probe interval,
    in its own pace, since the last thing that happened: a probe that was lost under the faults
    fails when its round ends, and that takes an unhealthy process up to nine intervals (Lifeguard).
    """

    def begin(self) -> None:
        self._equal_since: float | None = None
        self._resting: float | None = None
        self._last_change = 0.0
        self._digests: list[int] = []
        """Of the state that each process holds, at the last look."""
        self._news: str = ""
        self._said: dict[Process, tuple[int, int]] = {}
        self._dials: dict[Process, int] = {}
        self._retried: dict[Process, int] = {}
        """How often each one had tried somebody who was lost just now, when the rest began."""
        self._pace = Pace()
        self._paces: dict[Process, float] = {}
        """How far each process had come at the first look after the last thing that happened."""

    def disturbed(self) -> None:
        super().disturbed()
        self._equal_since = self._resting = None
        self._news = ""
        self._paces.clear()

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        super().changed(process, name, before, after)
        self._last_change = self.simulation.now

    def news_sent(self, process: Process, news: News, address: Address, *, answering: bool) -> None:
        if self._calm is None:
            return
        for message in news:
            if isinstance(message, Broadcast | Announce) and message.origin == process.name:
                key = (message.epoch, message.counter)
                if key > self._said.get(process, (0, 0)):
                    self._said[process] = key
                    self.disturbed()  # the application said something
                    return
            # A member that looks for a dead one tells it why it has to speak up.
            there = [each.address for each in self.simulation.processes.values()]
            is_search = type(message) is Dead and address not in there
            if self._resting is not None and isinstance(message, TOLD) and not is_search:
                self._news = f"{process.name} tells {address}: {message}"

    def turned(self, process: Process, outputs: list[Output]) -> None:
        if self._resting is None:
            return
        for output in outputs:
            if type(output) is Complete:
                self.disturbed()  # a command of the application, perhaps a join
                return
            if type(output) is OpenExchange:
                self._dials[process] = self._dials.get(process, 0) + 1
        if self._news:
            self.wrong(f"nothing changes, and yet {self._news}")
            self.disturbed()

    def tick(self) -> None:
        if self._calm is None or not self.simulation.processes:
            return
        now = self.simulation.now
        digests = [
            process.state.planes[scope].digest
            for process in self.simulation.processes.values()
            for scope in Scope
        ]
        if digests != self._digests:
            self._digests = digests
            self._last_change = now
        if now - max(self._calm, self._last_change) > QUEUE_SECONDS:
            self._look_at_queues()
        if not self._is_left_alone() or not self._is_equal():
            self._equal_since = self._resting = None
            return
        if self._equal_since is None:
            self._equal_since = now
        if self._resting is None and now - self._equal_since >= REST_SECONDS:
            self._resting = now
            self._dials.clear()
            self._retried = {process: _retried(process) for process in self._paces}
        elif self._resting is not None:
            self.ok()
            self._count_dials(now - self._resting)

    def _look_at_queues(self) -> None:
        for process in self.simulation.processes.values():
            queue = node_of(process).queue
            if len(queue) and active_of(process) > 2 and not suspicions_of(process):
                self.wrong(f"{process.name} still has {len(queue)} news to tell")
                self.disturbed()
                return

    def _count_dials(self, seconds: float) -> None:
        for process, dials in self._dials.items():
            config = process.config
            pulls = seconds / push_pull_seconds(config, 1)
            tries = _retried(process) - self._retried.get(process, 0)
            # Where pings do not compare, each exchange goes on with one of each plane of state.
            streams = 1 if config.summaries else STREAMS_EACH
            if dials > streams * (2 + pulls + tries):
                self.wrong(f"{process.name} opened {dials} streams in {seconds:.0f} quiet seconds")
                self.disturbed()
                return

    def _is_left_alone(self) -> bool:
        """True when nothing goes on that began before: no command, and no probe."""
        processes = self.simulation.processes.values()
        self._pace.step(self.simulation)
        if not self._paces:
            self._paces = {process: self._pace.intervals(process) for process in processes}
        probed = all(
            self._pace.intervals(process) - since > 1.0 for process, since in self._paces.items()
        )
        return probed and not any(node_of(process).outbox.commands for process in processes)

    def _is_equal(self) -> bool:
        """True when no news can be left: equal tables, equal state and empty queues."""
        processes = self.simulation.processes.values()
        if any(len(node_of(process).queue) for process in processes) or not self.agree():
            return False
        if any(
            len({process.state.planes[scope].digest for process in processes}) > 1
            for scope in Scope
        ):
            return False
        gone: dict[str, tuple[MemberState, int]] = {}
        for process in processes:
            for member in process.engine.members(all=True):
                if not member.is_active:
                    state = (member.state, member.incarnation)
                    if gone.setdefault(member.name, state) != state:
                        return False
        return True


def _retried(process: Process) -> int:
    return node_of(process).counters.get("rejoin_tried", 0)
