"""The part of a drain that concerns broadcasts."""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from trio_gossip._runtime.flush import SILENCE_SECONDS, has_peers

if TYPE_CHECKING:
    from trio_gossip._runtime.drain import Draining
    from trio_gossip._runtime.host import DriverHost


class DrainBroadcasts:
    """A flush that waits until broadcasts are gossiped, and peers have fetched the large ones."""

    def __init__(self, driver: DriverHost, draining: Draining) -> None:
        self._driver = driver
        self._progress = draining.waiting
        draining.add_output("broadcasts", self.count, self.flush)

    def count(self) -> int:
        """Return the number of broadcasts that are still queued or unfetched."""
        driver = self._driver
        if not has_peers(driver):
            return 0
        return len(driver.engine.queued_broadcasts() | driver.engine.unfetched_broadcasts())

    async def flush(self) -> None:
        """Wait for the broadcasts made so far; give up on large ones that no peer fetches."""
        engine = self._driver.engine
        queued = engine.queued_broadcasts()
        unfetched = engine.unfetched_broadcasts()
        # Both waits end when this is the only active member, since nobody is left to tell.
        while engine.active > 1 and queued & engine.queued_broadcasts():
            await self._progress.park()
        with trio.move_on_after(SILENCE_SECONDS) as silence:
            while engine.active > 1 and (left := unfetched & engine.unfetched_broadcasts()):
                if len(left) < len(unfetched):  # a fetch has ended the silence
                    unfetched = left
                    silence.deadline = trio.current_time() + SILENCE_SECONDS
                await self._progress.park()
