"""The members that an operator has forgotten during a wait, although the engine still lists them.

An isolated member declares nobody failed, and a small side of a large cluster can take minutes to.
So the board is told that those members are gone, without the engine's verdict.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

import trio

from trio_gossip._model.members import MemberState
from trio_gossip.services._jobs.hosts import LATE_LEASES, OUTVOTED_PATIENCES

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from trio_gossip._model.members import Member
    from trio_gossip._runtime.host import DriverHost
    from trio_gossip.services._jobs.board import Board


class Forgotten:
    """Hides such members from the board. ``resync`` passes the membership to the board again."""

    def __init__(self, host: DriverHost, board: Board, resync: Callable[[], None]) -> None:
        self._host = host
        self._board = board
        self._resync = resync
        self._hidden: dict[str, float] = {}
        """The time until which each member stays hidden even if the engine takes it for alive."""
        self._refuted_at = -math.inf
        """The engine's ``refuted_at`` when the last member was hidden."""

    @property
    def hidden(self) -> Collection[str]:
        """Return the names of the members that the board is not told of."""
        return self._hidden.keys()

    def awaited(self) -> set[str]:
        """Return the silent members that can be forgotten, even if they count as active."""
        wait = self._board.hosts.wait()
        if wait is not None:
            return self._silent().union(wait.members)
        # The wait can end before the operator has forgotten all members that its warning names.
        return self._silent() if self._hidden else set()

    def unreachable(self) -> set[str]:
        """Return the awaited members that ``forget`` need not call.

        The engine of a small side is isolated now and then, although a few members still respond.
        """
        members = self._host.engine.members()
        suspects = {member.name for member in members if member.state is MemberState.SUSPECT}
        return self.awaited() & suspects.union(self._hidden, self._late())

    def add(self, name: str) -> bool:
        """Stop waiting for a member, and return whether it was silent or awaited.

        This needs no wait, because the operator's member may have begun to wait before this one.
        """
        is_known = name in self._silent() or name in self.awaited()
        if name in self._late():
            # The engine may not have probed it yet, so being listed as alive proves nothing.
            until = trio.current_time() + OUTVOTED_PATIENCES * self._host.config.job_patience
            self._hidden[name] = until
            self._refuted_at = self._host.engine.refuted_at
            self._host.nursery.start_soon(self._resync_at, until)
        elif is_known:
            self._hidden.setdefault(name, -math.inf)
        self._resync()
        self._board.hosts.forget(name)
        return is_known

    def visible_members(self) -> list[Member]:
        """Return the engine's members for the board. One that responds after all counts again."""
        now = trio.current_time()
        # When a partition heals, this member refutes what the other side has concluded about it.
        has_healed = self._host.engine.refuted_at != self._refuted_at
        visible: list[Member] = []
        hidden: dict[str, float] = {}
        for member in self._host.engine.members():
            until = self._hidden.get(member.name)
            if until is None:
                visible.append(member)
            elif member.state is MemberState.SUSPECT:
                hidden[member.name] = -math.inf  # from here on, being alive proves a response
            elif self._is_doubted(member) or (now < until and not has_healed):
                hidden[member.name] = until
            else:
                visible.append(member)
        self._hidden = hidden
        return visible

    def _silent(self) -> set[str]:
        members = self._host.engine.members()
        doubted = {member.name for member in members if self._is_doubted(member)}
        return doubted.union(self._hidden, self._late())

    def _is_doubted(self, member: Member) -> bool:
        engine = self._host.engine
        is_silent = engine.is_isolated or member.state is MemberState.SUSPECT
        return is_silent and member.name != engine.local.name

    def _late(self) -> set[str]:
        """Return the peers that have left a request of the jobs service without a response."""
        asked_by = trio.current_time() - LATE_LEASES * self._board.lease
        peers = self._board.tables.peers
        return {name for name, peer in peers.items() if peer.link.asked_at <= asked_by}

    async def _resync_at(self, time: float) -> None:
        await trio.sleep_until(time)
        self._resync()
