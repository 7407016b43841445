"""What members say of themselves, and what may be believed of them: incarnations only rise."""
# ruff: noqa: D102 - the hooks are described in Observer and Checker

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

import attrs

from trio_gossip._model.members import INCARNATION_JUMP_MAX, INCARNATION_MAX, Member, MemberState
from trio_gossip.codec.messages import Dead, Leave, Suspect
from trio_gossip.testing.checkers.base import Checker, News, Row
from trio_gossip.testing.checkers.inside import (
    evidence_of,
    node_of,
    weighs,
)

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip.testing.simulation.process import Process

Content: TypeAlias = "tuple[Address, bytes, bytes]"
"""Address, metadata and versions: what an incarnation of a member stands for."""


@attrs.define
class _Said:
    processes: list[Process] = attrs.field(factory=list["Process"])
    contents: list[Content] = attrs.field(factory=list["Content"])
    left: bool = False


class Ledger:
    """Kept up to date by whoever sees the changes of rows; only those of a process's own row
    count.
    """

    def __init__(self) -> None:
        self._said: dict[str, dict[int, _Said]] = {}
        self._top: dict[str, int] = {}

    def note(self, process: Process, name: str, after: Member | None) -> None:
        """A row of ``process`` has changed."""
        if after is None or name != process.name:
            return
        said = self._said.setdefault(name, {}).setdefault(after.incarnation, _Said())
        if process not in said.processes:
            said.processes.append(process)
        content = content_of(after)
        if content not in said.contents:
            said.contents.append(content)
        said.left |= after.state is MemberState.LEFT
        self._top[name] = max(self._top.get(name, 0), after.incarnation)

    def top(self, name: str) -> int:
        """The highest incarnation at which ``name`` ever was; 0 for one that never lived."""
        return self._top.get(name, 0)

    def contents(self, name: str, incarnation: int) -> list[Content]:
        """What ``name`` was at an incarnation: more than one only if two of its lives came to
        the same number, which a restart with a lost incarnation can do.
        """
        said = self._said.get(name, {}).get(incarnation)
        return [] if said is None else said.contents

    def lives_at(self, name: str, incarnation: int) -> list[Process]:
        """The lives of ``name`` that were at this incarnation."""
        said = self._said.get(name, {}).get(incarnation)
        return [] if said is None else said.processes

    def has_left(self, name: str, incarnation: int) -> bool:
        """True when ``name`` itself said at this incarnation that it leaves."""
        said = self._said.get(name, {}).get(incarnation)
        return said is not None and said.left


def content_of(member: Member) -> Content:
    """What a row says of its member beside its state."""
    return member.address, member.meta, member.versions


class HeldAgainst(Checker):
    """Knows what each member has truly said of itself."""

    def begin(self) -> None:
        self.ledger = Ledger()

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        self.ledger.note(process, name, after)


RANKS = {
    MemberState.ALIVE: 0,
    MemberState.SUSPECT: 1,
    MemberState.FAILED: 2,
    MemberState.LEFT: 3,
}
"""At one incarnation the higher rank wins (SWIM section 4.2; memberlist adds left)."""


class IncarnationMonotone(Checker):
    """In one table the incarnation of a member never falls, nor does the evidence of it, and the
    evidence is never below the row (SWIM section 4.2). No tolerance.
    """

    def begin(self) -> None:
        self._evidence: dict[tuple[Process, str], int] = {}

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        key = (process, name)
        if after is None:
            self._evidence.pop(key, None)
            return
        evidence = evidence_of(process, name)
        if before is not None and after.incarnation < before.incarnation:
            self.wrong(f"{process.name}: {name} fell from {before.incarnation} to {after}")
        elif evidence < max(after.incarnation, self._evidence.get(key, 0)):
            self.wrong(f"{process.name}: evidence of {name} is {evidence}, beside {after}")
        else:
            self.ok()
        self._evidence[key] = evidence


class ClaimOrder(Checker):
    """At one incarnation alive gives way to suspect, suspect to failed and failed to left, and
    never the other way (SWIM section 4.2).

    Only a suspicion of which nobody was told may end so, with the detector that weighs evidence:
    no accusation of that incarnation has gone to anybody but the suspect since it began.
    """

    def begin(self) -> None:
        self._told: dict[tuple[Process, str], int] = {}

    def news_sent(self, process: Process, news: News, address: Address, *, answering: bool) -> None:
        for message in news:
            if isinstance(message, Suspect):
                row = process.engine.member(message.name)
                if row is not None and row.address != address:
                    self._told[process, message.name] = message.incarnation

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        if before is None or after is None or before.incarnation != after.incarnation:
            return
        if before.state is MemberState.ALIVE:
            self._told.pop((process, name), None)
        if (
            (before.state, after.state) == (MemberState.SUSPECT, MemberState.ALIVE)
            and weighs(process)
            and self._told.get((process, name), -1) < after.incarnation
        ):
            self.ok()
        elif RANKS[after.state] < RANKS[before.state]:
            self.wrong(
                f"{process.name}: {name} went from {before.state} back to {after.state}"
                f" at {after.incarnation}"
            )
        else:
            self.ok()


class NoResurrection(Checker):
    """A member that failed or left does not return without an incarnation above all that is known
    against it: its row, accusations that came later, and its tombstone (memberlist forgets the
    second, al8n/memberlist pull request 197). Accusations are taken from packets, those of streams
    are not seen; a tombstone counts for ``tombstone_time``.
    """

    def begin(self) -> None:
        self._heard: dict[tuple[Process, str], int] = {}
        self._buried: dict[tuple[Process, str], tuple[int, float]] = {}
        self._pending: list[tuple[str, int]] = []

    def news_arrived(self, process: Process, news: News, data: bytes, source: Address) -> None:
        for message in news:
            if type(message) is Suspect and message.accuser == message.name:
                continue
            if isinstance(message, Suspect | Dead | Leave) and message.name != process.name:
                row = process.engine.member(message.name)
                if (
                    row is not None
                    and not row.is_active
                    and 0 <= message.incarnation - row.incarnation <= INCARNATION_JUMP_MAX
                ):
                    self._pending.append((message.name, message.incarnation))

    def taken(self, process: Process) -> None:
        # What stands in one packet is taken in its order: it counts when all of it is.
        for name, incarnation in self._pending:
            row = process.engine.member(name)
            if row is not None and not row.is_active:
                key = (process, name)
                self._heard[key] = max(self._heard.get(key, 0), incarnation)
        self._pending.clear()

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        key = (process, name)
        if after is None:
            if before is not None:
                known = max(before.incarnation, self._heard.pop(key, 0))
                self._buried[key] = (known, process.engine.time)
            return
        if not after.is_active or (before is not None and before.is_active):
            return
        if before is not None:
            held = max(before.incarnation, self._heard.pop(key, 0))
        else:
            held, buried_at = self._buried.pop(key, (0, 0.0))
            if not held or process.engine.time - buried_at > process.config.tombstone_time:
                return
        if after.incarnation <= held:
            self.wrong(f"{process.name}: {after} returned against evidence of {held}")
        else:
            self.ok()


class OwnIncarnation(HeldAgainst):
    """Nobody holds a member above the highest incarnation that the member itself ever had: only
    it may raise it (SWIM section 4.2), and by ``INCARNATION_JUMP_MAX`` at once at most, whatever it
    hears (memberlist issue 358). The former is not judged once strangers' packets were let in.
    """

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        super().changed(process, name, before, after)
        if after is not None and before is not None and name == process.name:
            rise = after.incarnation - before.incarnation
            if rise > INCARNATION_JUMP_MAX + 1:
                self.wrong(f"{name} raised its incarnation by {rise}, to {after.incarnation}")
        if after is None or name == process.name or self.strangers_spoke:
            return
        top = self.ledger.top(name)
        if after.incarnation > top:
            self.wrong(f"{process.name} holds {after}, which never was above {top}")
        else:
            self.ok()


class OneContent(HeldAgainst):
    """An incarnation of a member stands for one address, metadata and versions, in every table.

    Looked at when a row becomes alive, as an accusation carries no content: a suspect may show the
    content of an older incarnation. Two lives of a name that came to the same number may differ.
    Not judged once strangers' packets were let in.
    """

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        super().changed(process, name, before, after)
        if after is None or after.state is not MemberState.ALIVE or self.strangers_spoke:
            return
        said = self.ledger.contents(name, after.incarnation)
        if name == process.name:
            lives = self.ledger.lives_at(name, after.incarnation)
            if len(said) > len(lives):
                self.wrong(f"{name} said two things of itself at {after.incarnation}: {said}")
        elif content_of(after) not in said:
            self.wrong(f"{process.name} holds {after}, which itself said {said}")
        else:
            self.ok()


class NoOwnDeath(Checker):
    """No process holds itself suspect or failed, nor forgets itself; and it has left only if it
    was told to (SWIM section 4.2: the accused refutes). No tolerance.
    """

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        if name != process.name:
            return
        if after is None:
            self.wrong(f"{name} removed itself from its table")
        elif after.state is MemberState.ALIVE or (
            after.state is MemberState.LEFT and process.engine.is_leaving
        ):
            self.ok()
        else:
            self.wrong(f"{name} holds itself {after.state}")


class Refutation(Checker):
    """A member that hears an accusation of itself at its own incarnation or above has a higher one
    when the turn ends (SWIM section 4.2). Not demanded of a member that leaves, for an incarnation
    that cannot be, or when the turn had made all the answers that it may make.
    """

    def begin(self) -> None:
        self._accused: tuple[Process, int, int] | None = None

    def news_arrived(self, process: Process, news: News, data: bytes, source: Address) -> None:
        mine = process.engine.local
        highest = 0
        for message in news:
            if (
                isinstance(message, Suspect | Dead)
                and message.name == mine.name
                and 0 <= message.incarnation - mine.incarnation <= INCARNATION_JUMP_MAX
                and message.incarnation < INCARNATION_MAX
            ):
                highest = max(highest, message.incarnation)
        if highest and not process.engine.is_leaving:
            self._accused = (process, highest, _withheld(process))

    def taken(self, process: Process) -> None:
        if self._accused is None:
            return
        accused, incarnation, withheld = self._accused
        self._accused = None
        if accused is not process or _withheld(process) > withheld:
            return
        mine = process.engine.local
        if mine.incarnation <= incarnation:
            self.wrong(f"{mine.name} is at {mine.incarnation}, accused at {incarnation}")
        else:
            self.ok()


def _withheld(process: Process) -> int:
    return node_of(process).counters.get("answer_withheld", 0)
