"""Nothing grows without end, and every command comes to one."""
# ruff: noqa: D102 - the hooks are described in Observer and Checker

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip._model.events import Event, MessageReceived
from trio_gossip._model.members import MemberState
from trio_gossip.engine import Complete, OpenExchange
from trio_gossip.engine._anti_entropy.push_pull import HELD_TABLES
from trio_gossip.engine._detector.responder import RELAYS_EACH_MAX
from trio_gossip.engine._messaging.messages import HELD_MESSAGES
from trio_gossip.engine._streams.exchanges import LIFETIME_FACTOR
from trio_gossip.engine.membership._table import TOMBSTONES_MAX
from trio_gossip.testing.checkers.base import AfterFaults, Checker, Looking
from trio_gossip.testing.checkers.inside import (
    accusations_to_tell,
    askings_with_timers,
    cases_of,
    held_bytes_of,
    held_letters_of,
    held_records_of,
    is_open_stream,
    is_rechecked,
    names_ever,
    node_of,
)

if TYPE_CHECKING:
    from trio_gossip.engine._turn.timers import Key
    from trio_gossip.engine.outputs import Output
    from trio_gossip.testing.simulation.process import Process

SINGLE_TIMERS: Final = 16
"""Timers of which there is one at most: ticks, the stages of a leave..."""

OPEN_AT_REST: Final = 4
"""Questions and streams that an idle process may have open: its probe and a push/pull each way."""

OFTEN_SECONDS: Final = 5.0
"""Between exchanges with one member, below which those of all others may fall together."""

LETTERS_SECONDS: Final = 60.0
"""After the last message: a long broadcast is kept for thirty, and may be fetched for twenty."""

REST_SECONDS: Final = 30.0
"""How long after the faults nothing of them may be open any more: streams have timed out."""

COMMAND_SLACK: Final = 2.0
"""Seconds beyond its time until a command must have ended."""

TURNS_AT_ONCE: Final = 20_000
"""Turns in one moment of virtual time after which somebody is taken to be in a loop. A full inbox,
once its process is resumed, makes about a thousand."""


class EndlessTurnsError(RuntimeError):
    """An engine wants a turn in the same moment for ever; raised to end the run."""


class _Bound(Looking):
    """Holds sizes against bounds."""

    def at_most(self, process: Process, what: str, count: int, most: int) -> None:
        """Hold a size against its bound."""
        if count > most:
            self.wrong(f"{process.name} keeps {count} {what}, at most {most} are allowed")
        else:
            self.ok()


class QueueBounds(_Bound):
    """Queues of news have a bound: one claim for each member that ever was (newer news of it
    replaces older), and one accusation beside it; one goodbye, and ``broadcast_queue_max`` user
    messages. Once strangers' packets were let in, who may invent members, the bound is
    ``members_max``. The table has never more rows than that.
    """

    def look(self, process: Process) -> None:
        queue = node_of(process).queue
        config = process.config
        names = config.members_max if self.strangers_spoke else len(names_ever(self.simulation))
        accusations = accusations_to_tell(process)
        self.at_most(process, "accusations to tell", accusations, names)
        self.at_most(process, "claims to tell", len(queue.membership) - accusations, names)
        self.at_most(process, "broadcasts to tell", len(queue.user), config.broadcast_queue_max)
        self.at_most(process, "goodbyes to tell", len(queue.urgent), 1)
        self.at_most(process, "members", len(node_of(process).table), config.members_max)


class MemoryBounds(_Bound, AfterFaults):
    """What a process keeps is bounded by the members that it knows and what it was asked to do.

    * questions: its probe, three for each name that moves, sixteen for each requester of relays,
      one for each command, and during a leave one for each member and round;
    * timers: one or two for each row, question and stream, and a handful;
    * tombstones: one for each member that ever was, at most ``TOMBSTONES_MAX``;
    * records of tables that peers have sent and that are not merged yet: ``HELD_TABLES`` times
      ``members_max``; and bytes of messages, ``HELD_MESSAGES`` times ``message_bytes_max``;
    * when the faults have been over for half a minute: four streams, and one for each member where
      exchanges are a few seconds apart; and four questions beside one for each member, since all
      may look for one that is silent at the same time;
    * and when nobody has got a message for a minute, no long broadcast is kept any more.
    """

    _spoke = 0.0
    """When somebody got a message last."""

    def event(self, process: Process, event: Event) -> None:
        if type(event) is MessageReceived:
            self._spoke = self.simulation.now

    def look(self, process: Process) -> None:
        node = node_of(process)
        config = process.config
        statistics = process.engine.statistics()
        rows, questions, streams = statistics.members, statistics.questions, statistics.exchanges
        commands = len(node.outbox.commands)
        most = 2 + rows * (3 + RELAYS_EACH_MAX) + commands
        if process.engine.is_leaving:
            most += rows * (2 + int(config.leave_timeout / config.gossip_interval))
        self.at_most(process, "questions", questions, most)
        most = SINGLE_TIMERS + 3 * rows + 2 * questions + 3 * streams + commands
        self.at_most(process, "timers", statistics.timers, most)
        held = held_records_of(process)
        self.at_most(process, "records of peers", held, HELD_TABLES * config.members_max)
        held = held_bytes_of(process)
        self.at_most(process, "bytes of messages", held, HELD_MESSAGES * config.message_bytes_max)
        if not self.strangers_spoke:
            stones = sum(1 for _ in node.table.tombstones())
            most = min(len(names_ever(self.simulation)), TOMBSTONES_MAX)
            self.at_most(process, "tombstones", stones, most)
        if self._calm is not None and self.simulation.now - self._calm > REST_SECONDS:
            most = OPEN_AT_REST + rows + commands
            self.at_most(process, "questions at rest", questions, most)
            often = rows if config.push_pull_interval < OFTEN_SECONDS else 0
            self.at_most(process, "streams at rest", streams, OPEN_AT_REST + commands + often)
            if self.simulation.now - self._spoke > LETTERS_SECONDS:
                self.at_most(process, "bytes of letters at rest", held_letters_of(process), 0)


class TimersKept(_Bound):
    """What has to end has a timer: each suspicion, each failed or left row, each stream from the
    turn in which it is dialled; and a member that has not left goes on probing and exchanging
    tables. A suspicion is kept for exactly the suspects. No tolerance.

    With the detector that weighs evidence each attempt has its next step, and an accuser goes on
    asking. A suspicion needs no timer of its own while helpers are asked about it.
    """

    def turned(self, process: Process, outputs: list[Output]) -> None:
        for output in outputs:
            if type(output) is OpenExchange:
                self._judge_stream(process, output.exchange)

    def _judge_stream(self, process: Process, exchange: int) -> None:
        timers = node_of(process).timers
        wanted: list[Key] = [("exchange", exchange), ("exchange_life", exchange)]
        if not is_open_stream(process, exchange) or all(key in timers for key in wanted):
            self.ok()
        else:
            self.wrong(f"{process.name} has dialled a stream that may hang for ever")

    def look(self, process: Process) -> None:
        node = node_of(process)
        wanted: list[Key] = []
        suspects: list[str] = []
        for entry in node.table:
            member = entry.member
            if member.state is MemberState.SUSPECT:
                suspects.append(member.name)
                if not is_rechecked(process, member.name):
                    wanted.append(("suspicion", member.name))
            elif not member.is_active and member.name != process.name:
                wanted.append(("reap", member.name))
        if not process.engine.is_leaving:
            wanted += [("probe_tick", 0), ("push_pull", 0)]
        wanted += [("asking", each.id) for each in askings_with_timers(process)]
        missing = [f"{kind} {which}" for kind, which in wanted if (kind, which) not in node.timers]
        if missing:
            self.wrong(f"{process.name} has no timer for {', '.join(missing)}")
        elif sorted(suspects) != sorted(cases_of(process)):
            self.wrong(f"{process.name} suspects {suspects}, and keeps {cases_of(process)}")
        else:
            self.ok()


class CommandsComplete(_Bound):
    """Each command ends exactly once, and in its time: a leave in ``leave_timeout``, a ping in
    ``probe_timeout``, what uses a stream with that stream, and in twelve ``stream_timeout``, the
    longest life of one, at the latest. A change of keys has two of these. In engine time, with two
    seconds of tolerance.
    """

    def begin(self) -> None:
        self._open: dict[Process, dict[int, float]] = {}
        self._idle: dict[Process, dict[int, float]] = {}
        self._ended: dict[Process, set[int]] = {}

    def turned(self, process: Process, outputs: list[Output]) -> None:
        if process.engine.is_leaving:  # a leave may begin and end between two looks
            for token in node_of(process).outbox.commands:
                self._open.setdefault(process, {}).setdefault(token, process.engine.time)

    def completed(self, process: Process, complete: Complete) -> None:
        ended = self._ended.setdefault(process, set())
        if complete.token in ended:
            self.wrong(f"{process.name}: command {complete.token} ended twice")
        else:
            self.ok()
        ended.add(complete.token)
        self._open.get(process, {}).pop(complete.token, None)
        self._idle.get(process, {}).pop(complete.token, None)

    def look(self, process: Process) -> None:
        opened = self._open.setdefault(process, {})
        idle = self._idle.setdefault(process, {})
        kept = node_of(process).outbox.commands
        now = process.engine.time
        for token, stream in kept.items():
            opened.setdefault(token, now)
            if stream is not None and not is_open_stream(process, stream):
                idle.setdefault(token, now)
        for token, since in list(opened.items()):
            waited = now - since
            if token not in kept:
                self.wrong(f"{process.name}: command {token} was forgotten")
            elif waited > self._patience(process, token, kept[token]):
                self.wrong(f"{process.name}: command {token} does not end: {waited:.1f} s")
            elif now - idle.get(token, now) > COMMAND_SLACK:
                self.wrong(f"{process.name}: command {token} goes on without its stream")
            else:
                continue
            del opened[token]

    @staticmethod
    def _patience(process: Process, token: int, stream: int | None) -> float:
        """Seconds for a command with or without a stream."""
        config = process.config
        if stream is not None:
            return LIFETIME_FACTOR * config.stream_timeout + COMMAND_SLACK
        if token in process.key_tokens:
            return 2 * LIFETIME_FACTOR * config.stream_timeout + COMMAND_SLACK
        if process.engine.is_leaving:
            return config.leave_timeout + COMMAND_SLACK
        return config.probe_timeout + COMMAND_SLACK


class Progress(Checker):
    """A process wants to be woken again, at a finite time, until it has left; when it can run it is
    never overdue; and it does not want turn after turn in one moment.

    Raises:
        EndlessTurnsError: from the hook, to end a run that would never end.
    """

    def begin(self) -> None:
        self._moment = -1.0
        self._turns = 0
        self._overdue: set[Process] = set()

    def turned(self, process: Process, outputs: list[Output]) -> None:
        now = self.simulation.schedule.now
        if now != self._moment:
            self._moment = now
            self._turns = 0
            return
        self._turns += 1
        if self._turns >= TURNS_AT_ONCE:
            text = f"{TURNS_AT_ONCE} turns in one moment, the last of {process.name}"
            self.wrong(text)
            raise EndlessTurnsError(text)

    def tick(self) -> None:
        now = self.simulation.now
        before, self._overdue = self._overdue, set()
        for process in self.simulation.processes.values():
            deadline = process.virtual(process.engine.next_deadline)
            if math.isnan(deadline) or (deadline == math.inf and not process.engine.is_leaving):
                self.wrong(f"{process.name} never wants to be woken again")
            elif process.can_run and deadline < now:
                # Once may be in the middle of what waited for it; the next tick is a second later.
                self._overdue.add(process)
                if process in before and now - deadline > 1.0:
                    self.wrong(f"{process.name} was to be woken at {deadline:.3f}")
            else:
                self.ok()
