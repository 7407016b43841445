"""Who comes, leaves and fails, as the application is told of it."""
# ruff: noqa: D102 - the hooks are described in Observer and Checker

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar, Final

import attrs

from trio_gossip._model.events import (
    Event,
    MemberEvent,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberReaped,
    MemberRecovered,
    MemberSuspected,
    MemberUpdated,
    Reason,
)
from trio_gossip._model.members import INCARNATION_JUMP_MAX, Member, MemberState
from trio_gossip.codec.messages import Ack, Dead, Leave
from trio_gossip.engine import Complete, OpenExchange
from trio_gossip.testing.checkers.base import Checker, Looking, News, Row
from trio_gossip.testing.checkers.incarnations import HeldAgainst, content_of
from trio_gossip.testing.checkers.inside import (
    PING,
    first_code,
    looked_at,
    messages_of,
    node_of,
)

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip.engine.outputs import Output
    from trio_gossip.testing.simulation.process import Process


_ALIVE, _SUSPECT = MemberState.ALIVE, MemberState.SUSPECT
_FAILED, _LEFT = MemberState.FAILED, MemberState.LEFT

TRANSITIONS: Final[dict[type, tuple[frozenset[MemberState | None], MemberState | None]]] = {
    MemberJoined: (frozenset((None, _FAILED, _LEFT)), _ALIVE),
    MemberUpdated: (frozenset((_ALIVE,)), _ALIVE),
    MemberSuspected: (frozenset((_ALIVE,)), _SUSPECT),
    MemberRecovered: (frozenset((_SUSPECT,)), _ALIVE),
    MemberFailed: (frozenset((_ALIVE, _SUSPECT)), _FAILED),
    MemberLeft: (frozenset((_ALIVE, _SUSPECT, _FAILED)), _LEFT),
    MemberReaped: (frozenset((_FAILED, _LEFT)), None),
}
"""For each event the states before it (None: not in the table) and the state after it."""


class VersionsWithoutGap(Looking):
    """Every change has the next version of its table, and between two turns the table is at the
    version of its last event. No tolerance.
    """

    every: ClassVar[int] = 1

    def begin(self) -> None:
        self._last: dict[Process, int] = {}

    def event(self, process: Process, event: Event) -> None:
        if isinstance(event, MemberEvent):
            last = self._last.get(process, 0)
            if event.version != last + 1:
                self.wrong(f"{process.name}: version {event.version} after {last}: {event}")
            self._last[process] = event.version

    def look(self, process: Process) -> None:
        version = process.engine.version
        if version != self._last.get(process, 0):
            self.wrong(f"{process.name}: no event for version {version}")
            self._last[process] = version
        else:
            self.ok()


class LegalTransitions(Checker):
    """Events follow the table of states in ``docs/concepts``: joined out of nothing, failed or
    left; recovered out of suspect alone; reaped out of failed or left. No tolerance.
    """

    def begin(self) -> None:
        self._states: dict[Process, dict[str, MemberState]] = {}

    def event(self, process: Process, event: Event) -> None:
        if not isinstance(event, MemberEvent):
            return
        states = self._states.setdefault(process, {})
        name = event.member.name
        before = states.get(name)
        allowed, after = TRANSITIONS[type(event)]
        reaped = after is None
        if before not in allowed or event.member.state is not (before if reaped else after):
            self.wrong(f"{process.name}: {type(event).__name__} {event.member} out of {before}")
        else:
            self.ok()
        if after is None:
            states.pop(name, None)
        else:
            states[name] = event.member.state


class ReapTime(Checker):
    """A failed or left member goes out of the table ``reap_time`` after it failed or left, neither
    earlier nor later. In engine time; lateness that is no stall, and a second, are allowed.
    """

    def begin(self) -> None:
        self._gone: dict[Process, dict[str, float]] = {}

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        gone = self._gone.setdefault(process, {})
        if after is None:
            since = gone.pop(name, None)
            if since is None:
                self.wrong(f"{process.name} removed {name}, which was neither failed nor left")
                return
            waited = process.engine.time - since
            if waited < process.config.reap_time - 1e-3:
                self.wrong(f"{process.name} reaped {name} after {waited:.3f} s")
            else:
                self.ok()
        elif after.is_active or name == process.name:
            gone.pop(name, None)
        elif before is None or before.state is not after.state:
            gone[name] = process.engine.time

    def tick(self) -> None:
        for process in self.simulation.processes.values():
            gone, config = self._gone.get(process, {}), process.config
            most = config.reap_time + config.stall_threshold + 1.0 + 2 * process.turn_seconds
            now = process.engine.time
            late = [name for name, since in gone.items() if now - since > most]
            for name in late:
                del gone[name]
                self.wrong(f"{process.name} still has {name}, {most:.1f} s after it was gone")


class EventsMatchTable(Looking):
    """Replaying the events of a process gives its table: the same members in the same states, with
    the same address, metadata and versions. Incarnations may be behind, as a refutation that
    changes nothing else is no event, and no update either. Compared every four seconds and at
    the end.
    """

    every: ClassVar[int] = 4

    def begin(self) -> None:
        self._replayed: dict[Process, dict[str, Member]] = {}
        self._changed: dict[Process, None] = {}

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        self._changed[process] = None

    def event(self, process: Process, event: Event) -> None:
        if isinstance(event, MemberEvent):
            self._changed[process] = None
            members = self._replayed.setdefault(process, {})
            if type(event) is MemberUpdated:
                before = event.previous
                if before is not None and content_of(before) == content_of(event.member):
                    self.wrong(f"{process.name}: an update changes nothing: {event.member}")
            if type(event) is MemberReaped:
                members.pop(event.member.name, None)
            else:
                members[event.member.name] = event.member

    def look(self, process: Process) -> None:
        if process not in self._changed:
            return
        del self._changed[process]
        replayed = self._replayed.get(process, {})
        table = process.engine.members(all=True)
        if len(table) != len(replayed):
            names = sorted({member.name for member in table} ^ set(replayed))
            self.wrong(f"{process.name}: events and table differ about {', '.join(names)}")
            return
        for member in table:
            told = replayed.get(member.name)
            if (
                told is None
                or told.state is not member.state
                or content_of(told) != content_of(member)
                or told.incarnation > member.incarnation
            ):
                self.wrong(f"{process.name}: events say {told}, the table {member}")
                return
        self.ok()


UNHEARD_SHARE: Final = 0.1
"""Share of the members that may miss a goodbye: those that were cut off or paused just then."""

UNHEARD_FEW: Final = 3
"""So many may miss it however few there were."""


class GoodbyeBelieved(Checker):
    """A process that hears a goodbye of a member that it knows, at its incarnation or above, holds
    it as left, or at a higher incarnation, when the turn is over: the member's own word counts more
    than what others say (memberlist). Not demanded for an incarnation that cannot be.
    """

    def begin(self) -> None:
        self._heard: list[tuple[str, int]] = []

    def news_arrived(self, process: Process, news: News, data: bytes, source: Address) -> None:
        for message in news:
            if isinstance(message, Leave) or (isinstance(message, Dead) and message.is_goodbye):
                row = process.engine.member(message.name)
                if (
                    row is not None
                    and message.name != process.name
                    and 0 <= message.incarnation - row.incarnation <= INCARNATION_JUMP_MAX
                ):
                    self._heard.append((message.name, message.incarnation))

    def taken(self, process: Process) -> None:
        for name, incarnation in self._heard:
            row = process.engine.member(name)
            if row is None or row.state is MemberState.LEFT or row.incarnation > incarnation:
                self.ok()
            else:
                self.wrong(f"{process.name} heard {name} leave at {incarnation}, and holds {row}")
        self._heard.clear()


class OwnGoodbye(HeldAgainst):
    """A member is held to have left only at an incarnation at which it said so itself: what others
    say makes it failed at most. Not judged once strangers' packets were let in.
    """

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        super().changed(process, name, before, after)
        if after is None or after.state is not MemberState.LEFT or name == process.name:
            return
        if self.strangers_spoke:
            return
        if self.ledger.has_left(name, after.incarnation):
            self.ok()
        else:
            self.wrong(f"{process.name} saw {name} leave at {after.incarnation}, unsaid")


class LeaveIsLeft(Checker):
    """When a member has ended a graceful leave, those who knew it when it began, and whom it held
    alive then, hold it as left, not as active or failed: it told them directly, again and again
    until it ended. One in ten may have missed it for all that, three at least: gossip, then
    push/pull, tells them later. But not all of three or more. Members that are excused, or
    cannot run, are not counted, nor is the leave of a member that is.
    """

    def begin(self) -> None:
        self._told = 0
        self._missed: list[str] = []
        self._knew: dict[Process, dict[str, None]] = {}

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        if name == process.name and after is not None and after.state is MemberState.LEFT:
            self._knew[process] = {
                member.name: None
                for member in process.engine.members()
                if member.state is MemberState.ALIVE and self._knows(member.name, after)
            }

    def _knows(self, observer: str, leaver: Member) -> bool:
        process = self.simulation.processes.get(observer)
        row = None if process is None else process.engine.member(leaver.name)
        return row is not None and row.is_active and row.incarnation == leaver.incarnation

    def ended(self, process: Process, how: str) -> None:
        excuses = self.simulation.excuses
        if how != "left" or excuses.covers(process.name):
            return
        told, missed = self._told, len(self._missed)
        knew = self._knew.pop(process, {})
        for name, other in self.simulation.processes.items():
            row = other.engine.member(process.name)
            if row is None or not other.can_run or excuses.covers(name):
                continue
            if name not in knew:
                continue  # it could not be told, or did not know of this life
            self._told += 1
            if row.state is not MemberState.LEFT:
                self._missed.append(f"{name} holds {row.name} {row.state}")
            else:
                self.ok()
        told, missed = self._told - told, len(self._missed) - missed
        if told == missed >= UNHEARD_FEW:
            self.wrong(f"none of {told} members heard that {process.name} left")

    def finish(self) -> None:
        if len(self._missed) > max(UNHEARD_FEW, UNHEARD_SHARE * self._told):
            first = ", ".join(self._missed[:3])
            self.wrong(f"{len(self._missed)} of {self._told} goodbyes were missed: {first}")


class JoinOutcome(Checker):
    """A join that succeeds has brought the table of its seed: it counts one member at least, who is
    the seed itself and speaks its version; and the process knows who lives at the seed's address,
    if that one runs on, or has reaped it and waits for its refutation. Only the first is judged
    when strangers' packets were let in, or when the seed has changed lives or is leaving.
    """

    def begin(self) -> None:
        self._asked: dict[tuple[Process, int], Process | None] = {}
        """The member that lived where a process asked to join, by the token of that command."""

    def turned(self, process: Process, outputs: list[Output]) -> None:
        for output in outputs:
            if type(output) is OpenExchange and output.peer_name is None:
                running = self.simulation.processes.values()
                seed = next((each for each in running if each.address == output.address), None)
                for token, stream in node_of(process).outbox.commands.items():
                    if stream == output.exchange:
                        self._asked[process, token] = seed

    def completed(self, process: Process, complete: Complete) -> None:
        key = (process, complete.token)
        if key not in self._asked:
            return
        seed = self._asked.pop(key)
        if complete.error is not None:
            self.ok()
        elif not isinstance(complete.result, int) or complete.result < 1:
            self.wrong(f"{process.name} joined, and was told of {complete.result!r} members")
        elif seed is None or self.strangers_spoke or not seed.running or seed.engine.is_leaving:
            return
        elif seed.config.versions != process.config.versions:
            self.wrong(f"{process.name} joined {seed.name}, which speaks another version")
        elif not _has_heard_of(process, seed.name):
            self.wrong(f"{process.name} joined through {seed.name}, and does not know it")
        else:
            self.ok()


def _has_heard_of(process: Process, name: str) -> bool:
    node = node_of(process)
    return bool(node.table.get(name) or node.table.tombstone(name, now=node.now))


class VerdictHasCause(Checker):
    """A member that was alive is declared failed only when somebody's verdict has come in this
    turn, in a packet; what a table says of it makes it a suspect (memberlist). Suspects are
    declared failed by their timers. No tolerance.
    """

    def begin(self) -> None:
        self._verdicts: set[str] = set()

    def news_arrived(self, process: Process, news: News, data: bytes, source: Address) -> None:
        self._verdicts = {message.name for message in news if isinstance(message, Dead)}

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        if after is None or after.state is not MemberState.FAILED or before is None:
            return
        if before.state is MemberState.ALIVE and name not in self._verdicts:
            self.wrong(f"{process.name} declared {name} failed, and nobody had said so")
        else:
            self.ok()

    def taken(self, process: Process) -> None:
        self._verdicts.clear()


@attrs.define
class _Known:
    life: int
    is_over: bool


class LivesApart(Checker):
    """A restart is two events, however soon the new process is there: a failure or a goodbye of the
    old life, then the return of the new one (``docs/quickstart``). No other event carries a member
    from one life to another. And when all agree in the end, each knows the others by the lives that
    they have.

    A life that is not known, as of members that older versions have told of, is none of these.
    """

    def begin(self) -> None:
        self._known: dict[Process, dict[str, _Known]] = {}
        self._restarted: dict[str, int] = {}
        """Whose old life has failed in this turn because there is a new one, and which it was."""

    def event(self, process: Process, event: Event) -> None:
        if not isinstance(event, MemberEvent):
            return
        name, life = event.member.name, event.member.life
        known = self._known.setdefault(process, {})
        before = known.get(name)
        begins = type(event) is MemberJoined
        if before is not None and before.life and life and before.life != life:
            if begins and before.is_over:
                self.ok()
            else:
                self.wrong(f"{process.name}: {type(event).__name__} brings {name} another life")
        if begins and name in self._restarted and self._restarted.pop(name) == life:
            self.wrong(f"{process.name}: {name} failed as restarted, and is the same")
        if event.reason is Reason.RESTARTED:
            self._restarted[name] = life
        known[name] = _Known(life, isinstance(event, MemberFailed | MemberLeft | MemberReaped))

    def turned(self, process: Process, outputs: list[Output]) -> None:
        if self._restarted:
            names = ", ".join(self._restarted)
            self._restarted.clear()
            self.wrong(f"{process.name}: {names} restarted, and did not return")

    def finish(self) -> None:
        if not self.simulation.agree():
            return  # that is for others to say
        running = self.simulation.processes
        for process in running.values():
            for name, told in self._known.get(process, {}).items():
                if name not in running or not told.life:
                    continue
                if told.life == running[name].engine.local.life:
                    self.ok()
                else:
                    self.wrong(f"{process.name} was not told that {name} has restarted")


class EndedIsGone(Checker):
    """Nobody is declared failed as *ended* whose process runs: a broken lifeline is a reason to
    look, and never a verdict (``docs/detector_rules``). Nor anybody who has answered the quick
    look, be it to a helper.

    The first is not judged once streams to members that run were refused, with which nothing but an
    answer tells that they live, nor once strangers have spoken.
    """

    def begin(self) -> None:
        self._answered: dict[tuple[Process, str], int] = {}
        """The last quick look that somebody has answered, by its number."""

    def arrived(self, process: Process, data: bytes, source: Address) -> None:
        looks = looked_at(process)
        if looks and first_code(data) == Ack.code:
            for message in messages_of(data):
                if isinstance(message, Ack) and message.sequence in looks:
                    self._answered[process, looks[message.sequence]] = message.sequence

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        looks = looked_at(process)
        if looks and first_code(data) == PING:
            sequence = getattr(messages_of(data)[0], "sequence", 0)
            name = looks.get(sequence)
            if name is not None and self._answered.get((process, name)) != sequence:
                self._answered.pop((process, name), None)  # that was another look

    def event(self, process: Process, event: Event) -> None:
        if type(event) is not MemberFailed or event.reason is not Reason.ENDED:
            return
        member = event.member
        subject = self.simulation.processes.get(member.name)
        runs = subject is not None and subject.engine.local.life == member.life
        excused = self.simulation.injected["dial_refuse"] > 0 or self.strangers_spoke
        if (process, member.name) in self._answered:
            self.wrong(f"{process.name} says that {member.name} has ended, which has answered")
        elif runs and not excused:
            self.wrong(f"{process.name} says that {member.name} has ended, which runs")
        else:
            self.ok()
