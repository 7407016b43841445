"""Checkers for incarnation numbers and the precedence of claims (SWIM section 4.2).

Only a member itself may raise its incarnation, incarnations never decrease, and each incarnation
identifies one version of the member's address and metadata.
"""
# ruff: noqa: D102 - the hooks are described in Observer and Checker

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

import attrs

from trio_gossip._model.members import INCARNATION_JUMP_MAX, INCARNATION_MAX, Member, MemberState
from trio_gossip.codec.messages import Dead, Leave, Suspect
from trio_gossip.testing.checkers.base import Checker, Messages, TableEntry
from trio_gossip.testing.checkers.inside import (
    context_of,
    evidence_of,
    uses_evidence_detector,
)

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip.testing.simulation.process import Process

Content: TypeAlias = "tuple[Address, bytes, bytes]"
"""The address, metadata and versions that one incarnation of a member identifies."""


@attrs.define
class _OwnClaims:
    processes: list[Process] = attrs.field(factory=list["Process"])
    contents: list[Content] = attrs.field(factory=list["Content"])
    left: bool = False


class Ledger:
    """The ground truth: a history of what each member has claimed about itself.

    The owner passes every change of a table entry to :meth:`record`. Only changes of a process's
    own entry are stored.
    """

    def __init__(self) -> None:
        self._own_claims: dict[str, dict[int, _OwnClaims]] = {}
        self._top: dict[str, int] = {}

    def record(self, process: Process, name: str, after: Member | None) -> None:
        """Record a change in the table of ``process``, if it concerns the process's own entry."""
        if after is None or name != process.name:
            return
        claims = self._own_claims.setdefault(name, {}).setdefault(after.incarnation, _OwnClaims())
        if process not in claims.processes:
            claims.processes.append(process)
        content = content_of(after)
        if content not in claims.contents:
            claims.contents.append(content)
        if after.state is MemberState.LEFT:
            claims.left = True
        self._top[name] = max(self._top.get(name, 0), after.incarnation)

    def top(self, name: str) -> int:
        """Return the highest incarnation that ``name`` ever had, or 0 if it never ran."""
        return self._top.get(name, 0)

    def contents(self, name: str, incarnation: int) -> list[Content]:
        """Return the contents that ``name`` had at an incarnation.

        There is more than one only if two processes of that name reached the same incarnation,
        which can happen after a restart that loses the incarnation.
        """
        claims = self._own_claims.get(name, {}).get(incarnation)
        return [] if claims is None else claims.contents

    def processes_at(self, name: str, incarnation: int) -> list[Process]:
        """Return the processes named ``name`` that had this incarnation."""
        claims = self._own_claims.get(name, {}).get(incarnation)
        return [] if claims is None else claims.processes

    def has_left(self, name: str, incarnation: int) -> bool:
        """Return whether ``name`` itself announced its leave at this incarnation."""
        claims = self._own_claims.get(name, {}).get(incarnation)
        return claims is not None and claims.left


def content_of(member: Member) -> Content:
    """Return the address, metadata and versions of a table entry."""
    return member.address, member.meta, member.versions


class LedgerChecker(Checker):
    """Base class for rules that compare tables with what each member really claimed about
    itself.
    """

    def begin(self) -> None:
        self.ledger = Ledger()

    def changed(self, process: Process, name: str, before: TableEntry, after: TableEntry) -> None:
        self.ledger.record(process, name, after)


RANKS = {
    MemberState.ALIVE: 0,
    MemberState.SUSPECT: 1,
    MemberState.FAILED: 2,
    MemberState.LEFT: 3,
}
"""Precedence of states at equal incarnation: the higher rank wins (SWIM section 4.2). The left
state is memberlist's addition.
"""


class IncarnationMonotone(Checker):
    """A member's incarnation never decreases within one table (SWIM section 4.2).

    The highest incarnation that the process has accepted for the member never decreases either, and
    is never below the entry's.

    There is no tolerance.
    """

    def begin(self) -> None:
        self._evidence: dict[tuple[Process, str], int] = {}

    def changed(self, process: Process, name: str, before: TableEntry, after: TableEntry) -> None:
        key = (process, name)
        if after is None:
            self._evidence.pop(key, None)
            return
        evidence = evidence_of(process, name)
        if before is not None and after.incarnation < before.incarnation:
            self.wrong(f"{process.name}: incarnation fell from {before.incarnation} to {after}")
        elif evidence < max(after.incarnation, self._evidence.get(key, 0)):
            self.wrong(
                f"{process.name}: highest accepted incarnation {evidence} fell or is below {after}"
            )
        else:
            self.ok()
        self._evidence[key] = evidence


class ClaimOrder(Checker):
    """At one incarnation, a member's state moves only in the order alive, suspect, failed, left,
    and never backwards (SWIM section 4.2).

    The one exception is a private suspicion of the evidence detector, which may return to alive. A
    suspicion is private if, since it began, the process has sent no accusation of that incarnation
    to anyone but the suspect.
    """

    def begin(self) -> None:
        self._gossiped: dict[tuple[Process, str], int] = {}

    def news_sent(
        self, process: Process, news: Messages, address: Address, *, answering: bool
    ) -> None:
        for message in news:
            if isinstance(message, Suspect):
                entry = process.engine.member(message.name)
                if entry is not None and entry.address != address:
                    self._gossiped[process, message.name] = message.incarnation

    def changed(self, process: Process, name: str, before: TableEntry, after: TableEntry) -> None:
        if before is None or after is None or before.incarnation != after.incarnation:
            return  # The order holds only within one incarnation of one entry.
        if before.state is MemberState.ALIVE:
            # A suspicion begins only from alive, and accusations sent before it do not make it
            # public. In any other state they must be kept, or every withdrawal would pass below.
            self._gossiped.pop((process, name), None)
        is_private_suspicion_withdrawn = (
            (before.state, after.state) == (MemberState.SUSPECT, MemberState.ALIVE)
            and uses_evidence_detector(process)
            and self._gossiped.get((process, name), -1) < after.incarnation
        )
        if is_private_suspicion_withdrawn:
            self.ok()
        elif RANKS[after.state] < RANKS[before.state]:
            self.wrong(
                f"{process.name}: {name} went from {before.state} back to {after.state}"
                f" at incarnation {after.incarnation}"
            )
        else:
            self.ok()


class NoResurrection(Checker):
    """A failed or left member becomes active again only with an incarnation above that of its
    entry, of any later accusation, and of its tombstone.

    memberlist forgets the later accusations (al8n/memberlist pull request 197). The checker sees
    accusations in packets, but not in streams. A tombstone counts for ``tombstone_time``.
    """

    def begin(self) -> None:
        self._accusations: dict[tuple[Process, str], int] = {}
        self._tombstones: dict[tuple[Process, str], tuple[int, float]] = {}
        self._pending: list[tuple[str, int]] = []

    def news_arrived(self, process: Process, news: Messages, data: bytes, source: Address) -> None:
        for message in news:
            if type(message) is Suspect and message.accuser == message.name:
                continue
            if isinstance(message, Suspect | Dead | Leave) and message.name != process.name:
                entry = process.engine.member(message.name)
                if (
                    entry is not None
                    and not entry.is_active
                    and 0 <= message.incarnation - entry.incarnation <= INCARNATION_JUMP_MAX
                ):
                    self._pending.append((message.name, message.incarnation))

    def taken(self, process: Process) -> None:
        # The messages of a packet are handled in order, so an accusation counts only once the whole
        # packet has been handled.
        for name, incarnation in self._pending:
            entry = process.engine.member(name)
            if entry is not None and not entry.is_active:
                key = (process, name)
                self._accusations[key] = max(self._accusations.get(key, 0), incarnation)
        self._pending.clear()

    def changed(self, process: Process, name: str, before: TableEntry, after: TableEntry) -> None:
        key = (process, name)
        if after is None:
            # The entry was reaped. Remember what its tombstone must hold.
            if before is not None:
                known = max(before.incarnation, self._accusations.pop(key, 0))
                self._tombstones[key] = (known, process.engine.time)
            return
        if not after.is_active or (before is not None and before.is_active):
            return  # The member has not become active with this change.
        if before is not None:
            held = max(before.incarnation, self._accusations.pop(key, 0))
        else:
            held, reaped_at = self._tombstones.pop(key, (0, 0.0))
            if not held or process.engine.time - reaped_at > process.config.tombstone_time:
                return  # The member is new, or its tombstone has expired.
        if after.incarnation <= held:
            self.wrong(
                f"{process.name}: {after} was resurrected despite a claim at incarnation {held}"
            )
        else:
            self.ok()


class OwnIncarnation(LedgerChecker):
    """Only a member itself raises its incarnation (SWIM section 4.2), so no table lists a member
    above the highest incarnation that it ever had. Whatever a member receives, it never refutes a
    claim more than ``INCARNATION_JUMP_MAX`` ahead of its own incarnation (memberlist issue 358).

    The first part does not apply after forged packets were injected.
    """

    def changed(self, process: Process, name: str, before: TableEntry, after: TableEntry) -> None:
        super().changed(process, name, before, after)
        if after is None:
            return
        if name == process.name:
            if before is not None:
                rise = after.incarnation - before.incarnation
                # A refutation exceeds the refuted claim by one.
                if rise > INCARNATION_JUMP_MAX + 1:
                    self.wrong(f"{name} raised its incarnation by {rise}, to {after.incarnation}")
            return
        if self.strangers_spoke:
            return  # A forged claim can name any incarnation.
        top = self.ledger.top(name)
        if after.incarnation > top:
            self.wrong(f"{process.name} lists {after}, whose incarnation never exceeded {top}")
        else:
            self.ok()


class OneContent(LedgerChecker):
    """An incarnation of a member has the same address, metadata and versions in every table.

    The rule is checked when an entry becomes alive. An accusation carries no such content, so a
    suspect may show the content of an older incarnation. Two processes of the same name that
    reached the same incarnation may differ. The rule does not apply after forged packets were
    injected.
    """

    def changed(self, process: Process, name: str, before: TableEntry, after: TableEntry) -> None:
        super().changed(process, name, before, after)
        if after is None or after.state is not MemberState.ALIVE or self.strangers_spoke:
            return
        claims = self.ledger.contents(name, after.incarnation)
        if name == process.name:
            lives = self.ledger.processes_at(name, after.incarnation)
            if len(claims) > len(lives):
                self.wrong(
                    f"{name} changed its entry within incarnation {after.incarnation}: {claims}"
                )
        elif content_of(after) not in claims:
            self.wrong(f"{process.name} lists {after}, but that member announced {claims}")
        else:
            self.ok()


class NoOwnDeath(Checker):
    """A process never marks itself suspect or failed, because it refutes accusations instead (SWIM
    section 4.2). It never removes its own entry, and marks itself left only when asked to leave.

    There is no tolerance.
    """

    def changed(self, process: Process, name: str, before: TableEntry, after: TableEntry) -> None:
        if name != process.name:
            return
        if after is None:
            self.wrong(f"{name} removed itself from its table")
        elif after.state is MemberState.ALIVE or (
            after.state is MemberState.LEFT and process.engine.is_leaving
        ):
            self.ok()
        else:
            self.wrong(f"{name} lists itself as {after.state}")


class Refutation(Checker):
    """A member that receives an accusation at or above its own incarnation refutes it: by the end
    of the turn, its incarnation is higher than the accusation's (SWIM section 4.2).

    The rule does not apply to a member that is leaving, to an implausible incarnation, or to a turn
    that has used up its allowance of replies.
    """

    def begin(self) -> None:
        self._accused: tuple[Process, int, int] | None = None

    def news_arrived(self, process: Process, news: Messages, data: bytes, source: Address) -> None:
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
            self.wrong(
                f"{mine.name} did not refute an accusation at incarnation {incarnation}, and"
                f" is at {mine.incarnation}"
            )
        else:
            self.ok()


def _withheld(process: Process) -> int:
    return context_of(process).counters.get("answer_withheld", 0)
