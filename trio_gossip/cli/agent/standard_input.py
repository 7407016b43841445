"""The broadcasting of an agent's standard input."""

from __future__ import annotations

import logging
import os
import select
import stat
import sys
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import BroadcastRateError, LocalProtocolError
from trio_gossip.cli.terminal import LINE_BYTES_MAX, read_lines

if TYPE_CHECKING:
    from trio_gossip._api.cluster import Cluster
    from trio_gossip._model.config.settings import Config

QUEUED_BROADCASTS_MAX: Final = 256
"""Number of queued broadcasts at which the agent holds back further lines. This backpressure keeps
a piped file from evicting its own first lines from the bounded queue.
"""

READ_AHEAD_LINES: Final = 256
"""Number of waiting lines at which the agent stops reading standard input. It reads that far ahead
because a terminal, or a pipe on Windows, shows its end only to a read.
"""

logger = logging.getLogger(__name__)


class InputBroadcaster:
    """Broadcasts each line of standard input once another member can receive it.

    ``leave_at_eof`` says that the agent has to end with the process that writes its input.
    """

    def __init__(self, cluster: Cluster, config: Config, *, leave_at_eof: bool) -> None:
        self._cluster = cluster
        self._config = config
        self._leave_at_eof = leave_at_eof
        self._is_read_to_end = False
        self.unsent = 0
        """The number of lines that were read, and have not been broadcast."""

    async def run(self) -> None:
        """Broadcast the input, and return at its end, or if the agent must leave without a peer."""
        send_channel, lines = trio.open_memory_channel[bytes](READ_AHEAD_LINES)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._read, send_channel)
                async for line in lines:
                    if not await self._broadcast(line):
                        break
                    self.unsent -= 1
                nursery.cancel_scope.cancel()
        finally:
            if self.unsent:
                logger.warning(
                    "leaving before all of standard input was broadcast; lines lost: at least %d",
                    self.unsent,
                )

    async def wait_gossiped(self) -> None:
        """Wait until the last lines have been gossiped, for at most ``leave_timeout``."""
        with trio.move_on_after(self._config.leave_timeout):
            while self._queued():  # noqa: ASYNC110  # no event signals an empty queue
                await trio.sleep(self._config.gossip_interval)

    async def _read(self, channel: trio.MemorySendChannel[bytes]) -> None:
        async def put(line: bytes | None) -> None:
            if line is None:
                logger.warning(
                    "a line of more than %d bytes is too long, not broadcast", LINE_BYTES_MAX
                )
                return
            self.unsent += 1
            await channel.send(line)

        with channel:
            await read_lines(0, put)
            self._is_read_to_end = True

    async def _wait_for_turn(self) -> bool:
        """Wait for a peer and for room in the queue. Return False if the agent must leave instead.

        The queue would keep some lines for a first peer, but a long line expires in it.
        """
        config = self._config
        queued_max = min(QUEUED_BROADCASTS_MAX, config.broadcast_queue_max)
        give_up_at = trio.current_time() + config.leave_timeout
        while self._is_alone() or self._queued() >= queued_max:
            if not (self._leave_at_eof and self._is_alone() and self._has_writer_ended()):
                give_up_at = trio.current_time() + config.leave_timeout
            elif trio.current_time() >= give_up_at:
                return False
            await trio.sleep(config.gossip_interval)  # no event signals that the queue has drained
        return True

    def _has_writer_ended(self) -> bool:
        """Return whether the process that writes the input has closed it, even with lines left."""
        if stat.S_ISREG(os.fstat(0).st_mode):
            return False  # a file has no writer to end with, so its lines can wait for a peer
        return self._is_read_to_end or _is_hung_up(0)

    async def _broadcast(self, line: bytes) -> bool:
        """Broadcast a line in its turn. Return False if the agent must leave instead."""
        while await self._wait_for_turn():
            try:
                self._cluster.broadcast(line)
            except BroadcastRateError as error:
                await trio.sleep(error.retry_after)
                continue
            except LocalProtocolError:  # its message is meant for programmers
                logger.warning("a line of %d bytes is too long, not broadcast", len(line))
            return True
        return False

    def _queued(self) -> int:
        return self._cluster.statistics().engine.user_queue

    def _is_alone(self) -> bool:
        return len(self._cluster.members()) < 2  # members() excludes failed and left members


def _is_hung_up(descriptor: int) -> bool:
    """Return whether the other end of a pipe, socket or terminal is closed, without reading."""
    if sys.platform == "win32":
        return False
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return any(events & select.POLLHUP for _, events in poll.poll(0))
