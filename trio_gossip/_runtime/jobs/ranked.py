"""Jobs on memberlist's and Serf's protocols, which cannot carry claims or records.

A job runs on its key's owner by rendezvous hashing. The owner offers it to a board without peers.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import attrs
import trio

from trio_gossip._runtime.jobs.calls import JobCalls

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.jobs.ownership import Ownership
    from trio_gossip.services._jobs.job import JobSpec


class RankedCalls(JobCalls):
    """The calls that offer jobs on a member that goes by rank alone."""

    def __init__(self, host: DriverHost, wall: Callable[[], float], ownership: Ownership) -> None:
        super().__init__(host, wall, has_tokens=False)
        self._ownership = ownership

    def wake(self) -> None:
        """Let the board decide. It never has to wait."""
        self.board.decide(trio.current_time())

    async def serve(self, spec: JobSpec, function: Callable[[], Awaitable[Any]]) -> Any:
        """Run a job whenever this member owns its key."""
        while True:
            await self._host.check_running()
            with self._ownership.until_owner_changes(spec) as is_ours:
                if not is_ours:
                    await trio.sleep_forever()  # a change of owner cancels the block
                if spec.name not in self.board.jobs:  # other owners may have run the periods since
                    self.board.records.forget(spec.name)
                me = self._host.engine.local
                now = trio.current_time()
                self.board.set_members([me], lambda _: True, now, is_isolated=False)
                # The ownership has checked the majority, which a board without peers never has.
                return await self._serve(attrs.evolve(spec, majority_of=0), function)
