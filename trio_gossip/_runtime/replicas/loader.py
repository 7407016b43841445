"""Loading a replica: merging a holder's snapshot, or making sure that there is no holder."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import attrs
import trio

from trio_gossip._model.errors import AnswerError
from trio_gossip._runtime.exceptions import raise_unwrapped
from trio_gossip._runtime.replicas.peers import STEP_SECONDS, UnreachedError
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip.services._replicas.search import Goal

if TYPE_CHECKING:
    from trio_gossip._runtime.readiness import Readiness
    from trio_gossip._runtime.replicas.peers import Peers
    from trio_gossip._runtime.replicas.program import Program

STALL_SECONDS: Final = 10.0
"""Seconds without a byte from a holder after which a replica loads from another that responds."""

_EAGER_SECONDS: Final = 10.0
"""Seconds after which a member that still cannot load searches only once a second."""


@attrs.frozen
class Loaded:
    """The result of loading.

    Attributes:
        holder: The member whose state was merged, or None if nobody had one.
        unsent: This member's snapshot from before the merge, if it may add to the holder's state.
            It is usually far smaller than the merged one.
    """

    holder: str | None
    unsent: bytes | None = None


class Loader:
    """The search for a replica's state. It has no time limit of its own.

    Attributes:
        obstacle: What the loading is waiting for.
    """

    def __init__(self, program: Program, peers: Peers, readiness: Readiness) -> None:
        self.obstacle = "there was no time to begin, or this member has left or is leaving"
        self._program = program
        self._peers = peers
        self._readiness = readiness

    async def load(self) -> Loaded:
        """Search until the outcome is certain.

        Raises:
            AnswerError: No holder can make a snapshot.
            Exception: Any error of this member's ``snapshot`` or ``merge``.
        """
        self.obstacle = "snapshot has not returned"
        await self._program.snapshot()  # a mistake should show on the first member too
        self.obstacle = self._readiness.cause or "not every member has responded"
        eager_until = trio.current_time() + _EAGER_SECONDS
        while (loaded := await self._try_holders()) is None:
            is_eager = trio.current_time() < eager_until
            await trio.sleep(STEP_SECONDS if is_eager else 1.0)
        return loaded

    async def _try_holders(self) -> Loaded | None:
        """Give each holder one attempt, and return None if the outcome is still unknown."""
        # Read first: a member that is not ready may not know all its peers yet.
        doubt = self._readiness.cause
        failure = None
        tried = set[str]()
        while True:
            search = await self._peers.search(self._untried(tried), Goal.ANY_HOLDER)
            holder = search.found
            if holder is None:
                break
            tried.add(holder)
            self.obstacle = f"the snapshot of {holder} has not arrived"
            ours = await self._program.snapshot()
            try:
                theirs = await self._pull(holder, ours, tried)
            except UnreachedError as error:
                doubt = str(error)
            except AnswerError as error:
                failure = error
            else:
                return await self._merge(holder, ours, theirs)

        doubt = doubt or self._readiness.cause or search.doubt(self._untried(tried))
        if doubt is not None:
            self.obstacle = doubt if failure is None else f"{doubt}; {failure}"
            return None
        if failure is not None:
            raise failure
        return Loaded(None)

    async def _pull(self, holder: str, ours: bytes, tried: set[str]) -> bytes | None:
        """Pull a snapshot, however slowly it arrives, unless it stalls and there is a choice."""
        try:
            async with ProtectedNursery() as nursery:
                nursery.start_soon(self._cancel_if_stalled, nursery.cancel_scope, holder, tried)
                theirs = await self._peers.pull(holder, ours)
                nursery.cancel_scope.cancel()
                return theirs
        except BaseExceptionGroup as group:
            raise_unwrapped(group)
        raise UnreachedError(f"{holder} has stopped responding")

    async def _cancel_if_stalled(
        self, pull: trio.CancelScope, holder: str, tried: set[str]
    ) -> None:
        # The last holder is never given up, so a state whose snapshots are all slow still loads.
        while not pull.cancel_called:
            await self._peers.wait_stalled(holder, STALL_SECONDS)
            search = await self._peers.search(self._untried(tried), Goal.ANY_HOLDER)
            if search.found is not None:
                pull.cancel()

    def _untried(self, tried: set[str]) -> list[str]:
        return [peer for peer in self._peers.ranked() if peer not in tried]

    async def _merge(self, holder: str, ours: bytes, theirs: bytes | None) -> Loaded:
        if theirs is None:
            return Loaded(holder)
        self.obstacle = "merge has not returned"
        _, still_differs = await self._program.merge_snapshot(theirs)
        return Loaded(holder, ours if still_differs else None)
