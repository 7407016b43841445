"""A replica's part in a drain: a member that stays has to merge the state."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import AnswerError
from trio_gossip._runtime.replicas.peers import STEP_SECONDS, UnreachedError
from trio_gossip.services._replicas.search import Goal
from trio_gossip.services._replicas.wire import Status, Verb

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._runtime.drain import Draining
    from trio_gossip._runtime.replicas.peers import Peers
    from trio_gossip._runtime.replicas.program import Program

_FAILED: Final = "could not hand its state over"


class HandOver:
    """An output of the drain, which limits its time, and names the replica if that runs out."""

    def __init__(
        self, program: Program, peers: Peers, draining: Draining, status: Callable[[], Status]
    ) -> None:
        self._program = program
        self._peers = peers
        self._draining = draining
        self._status = status
        self._is_owed = True
        draining.add_output(program.label, self._count_owed, self._flush)
        draining.add_listener(self._on_drain)

    @property
    def _is_abandoned(self) -> bool:
        return self._status() is Status.ABSENT

    def _count_owed(self) -> int:
        return 1 if self._is_owed and not self._is_abandoned else 0

    def _on_drain(self, _has_begun: bool) -> None:
        self._is_owed = True  # a member that rejoins has to hand over again

    async def _flush(self) -> None:
        if self._is_abandoned:
            return
        # A long drain also flushes halfway, and the program may write after that.
        is_last = self._draining.has_begun and not self._draining.is_working
        try:
            is_taken = await self._find_heir(is_last=is_last)
        except Exception as error:  # of this member's `snapshot`
            self._program.report_failure(_FAILED, error)
            is_taken = False
        if is_last:
            self._is_owed = False
            if not is_taken:
                self._program.warn("stops, and no other member has taken its state")

    async def _find_heir(self, *, is_last: bool) -> bool:
        """Offer the state to one peer after another, and return whether one has taken it."""
        rejecting = set[str]()
        while is_last or self._draining.is_working:
            candidates = [peer for peer in self._peers.ranked() if peer not in rejecting]
            search = await self._peers.search(candidates, Goal.HEIR)
            if search.found is not None:
                try:
                    await self._give(search.found)
                except AnswerError as error:
                    rejecting.add(search.found)
                    self._program.report_failure(_FAILED, error)
                    continue
                except UnreachedError:
                    pass
                else:
                    return True
            elif not search.silent:  # members that leave together must not wait for each other
                break
            await trio.sleep(STEP_SECONDS)
        return False

    async def _give(self, heir: str) -> None:
        if self._status() is Status.HOLDING:
            compare = Verb.OFFER
            push = Verb.HAND_OVER
        else:  # this may be only a part of the state, so the heir has to go on loading
            compare = Verb.COMPARE
            push = Verb.REPAIR
        ours = await self._program.snapshot()
        if await self._peers.differs(heir, compare, ours):
            await self._peers.push(heir, push, ours)
