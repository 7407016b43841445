"""The last changes of each member, and the members that are gone: what a person asks for later."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import attrs

from trio_gossip._model.describe import ago, change_of, finding_of, numbers_of, why
from trio_gossip._model.events import MemberFailed, MemberLeft, MemberReaped, MemberSuspected
from trio_gossip._model.failures import Evidence
from trio_gossip._model.members import Member, MemberState
from trio_gossip._util.exports import exported_from
from trio_gossip._util.lru import LRUDict

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.events import MemberEvent, Reason

CHANGES_KEPT: Final = 8
"""Changes of each member that ``explain`` knows; the oldest is forgotten."""

MEMBERS_KEPT: Final = 2048
"""Members that ``explain`` knows; the one that did not change for longest is forgotten."""

LINES_MAX: Final = 200
"""Changes that ``explain`` tells without a name; of older ones it tells the number."""

GONE_MAX: Final = 1024
"""Failed members that stay listed, and as many that left. Beyond it the one that went first is
forgotten (``gone_dropped``)."""


_HOST_EVIDENCE: Final = (Evidence.REFUSED, Evidence.STALLED)


@exported_from("trio_gossip")
@attrs.frozen
class GoneMember:
    """A member that has failed or left, and is not back.

    Attributes:
        member: as it was at its end.
        since: when this process learned of that, in Unix seconds.
        reason: that of its event.
        why: the same with its evidence, for a person.
    """

    member: Member
    since: float
    reason: Reason
    why: str


class _Change(NamedTuple):
    at: float
    event: MemberEvent


class History:
    """Bounded memory of member events. Times are seconds of any one clock.

    Args:
        gone_time: for how long members that are gone stay listed.

    Attributes:
        silent: the member that was lost last, if not even its host had a word for that.
        forgetters: other lists of members, such as a snapshot. Each is called with a name that a
            person wants forgotten, and returns whether it had that name.
    """

    def __init__(self, gone_time: float) -> None:
        self._gone_time = gone_time
        self.silent: str | None = None
        self.forgetters: list[Callable[[str], bool]] = []
        self._changes: LRUDict[str, tuple[_Change, ...]] = LRUDict()
        # Apart, so that the pods of a rolling update do not push out the one that has failed.
        self._gone: dict[MemberState, LRUDict[str, tuple[_Change, float]]] = {
            MemberState.FAILED: LRUDict(),
            MemberState.LEFT: LRUDict(),
        }

    def record(self, event: MemberEvent, now: float) -> None:
        """Remember a change."""
        name = event.member.name
        before = self._changes.get(name, ())
        if isinstance(event, MemberReaped):
            changes = before[-1:]  # pods with ever new names leave only their ends behind
        else:
            changes = (*before, _Change(now, event))[-CHANGES_KEPT:]
            self._unlist(name)
        self._changes.put(name, changes, MEMBERS_KEPT)
        if isinstance(event, MemberSuspected | MemberFailed | MemberLeft):
            has_responded = isinstance(event, MemberLeft) or finding_of(event) in _HOST_EVIDENCE
            self.silent = None if has_responded else name

    def record_end(self, name: str, unix_time: float) -> bool:
        """The last change of a member was its end. False if another member had to go for it."""
        change = self._changes[name][-1]
        oldest = self._gone[change.event.member.state].put(name, (change, unix_time), GONE_MAX)
        return oldest is None or change.at - oldest[1][0].at >= self._gone_time

    def forget(self, name: str) -> bool:
        """Take a member off every list at a person's request; return False if none had it."""
        had = [forget(name) for forget in (self._unlist, *self.forgetters)]
        return any(had)

    def _unlist(self, name: str) -> bool:
        return any(gone.pop(name, None) for gone in self._gone.values())

    def gone(self, now: float) -> list[GoneMember]:
        """The failed members and then those that left, each in the order in which they went."""
        return [
            GoneMember(event.member, since, event.reason, why(event))
            for gone in self._gone.values()
            for (at, event), since in gone.values()
            if now - at < self._gone_time
        ]

    def explain(self, name: str, now: float, *, verbose: bool) -> str:
        """One line for each remembered change of a member or, without a name, of all."""
        # However much has happened since, the end of a member that is listed is known.
        ends = {key: (end,) for gone in self._gone.values() for key, (end, _) in gone.items()}
        known = ends | {key: changes for key, changes in self._changes.items() if changes}
        found = list(known.get(name, ()) if name else (c for each in known.values() for c in each))
        if not found:
            return f"{name}: nothing is remembered"
        found.sort(key=lambda change: change.event.version)
        earlier = len(found) - LINES_MAX
        lines = [f"{earlier} earlier changes are left out"] if earlier > 0 else []
        for at, event in found[-LINES_MAX:]:
            line = f"{ago(now - at):>12}: {change_of(event)}: {why(event)}"
            lines.append(f"{line} ({numbers_of(event, now - at)})" if verbose else line)
        return "\n".join(lines)
