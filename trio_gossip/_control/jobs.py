"""The member's side of the commands ``jobs run`` and ``jobs forget``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

import trio

from trio_gossip._control.server import KEEPALIVE_SECONDS, RequestError
from trio_gossip._model.errors import GossipError, JobFailedError
from trio_gossip._util.logs import get_logger
from trio_gossip._util.nursery import ProtectedNursery

if TYPE_CHECKING:
    from trio_gossip._api.cluster import Cluster
    from trio_gossip._control.wire import Row, SendRow

JOB_COMMANDS_MAX: Final = 16
"""Maximum number of concurrent ``jobs run`` and ``jobs forget`` commands per member. Further
commands are refused.
"""

logger = get_logger("trio_gossip.control")


class _JobResponse(NamedTuple):
    """The last row of a response, and the message of the error that follows it, if any."""

    row: Row
    error: str | None = None


class JobRequests:
    """The commands that act on jobs through one member."""

    def __init__(self, cluster: Cluster[Any]) -> None:
        self._cluster = cluster
        self._count = 0

    async def serve(self, action: str, key: str, tag: str | None, send_row: SendRow) -> None:
        """Run or forget a job, and send an empty row now and then while that lasts.

        A run is reported in one row: whether it has succeeded, and if so its length in seconds.

        Raises:
            RequestError: There are too many commands, the request was refused, or the run failed.
        """
        if self._count >= JOB_COMMANDS_MAX:
            raise RequestError(f"this member already serves {JOB_COMMANDS_MAX} commands on jobs")
        logger.info("control socket request: %s the job %r", action, key)
        self._count += 1
        try:
            async with ProtectedNursery() as nursery:
                nursery.start_soon(_keep_alive, send_row)
                response = await self._act(action, key, tag)
                nursery.cancel_scope.cancel()
        finally:
            self._count -= 1
        await send_row(response.row)
        if response.error is not None:
            raise RequestError(response.error)

    async def _act(self, action: str, key: str, tag: str | None) -> _JobResponse:
        """Run or forget a job. The row is empty unless a run has succeeded or failed."""
        try:
            if action == "run":
                status = await self._cluster.trigger_job(key, tag=tag)
                return _JobResponse((True, status.last_duration))
            await self._cluster.forget_job(key, tag=tag)
        except JobFailedError as error:
            return _JobResponse((False, None), str(error))
        except GossipError as error:
            return _JobResponse((), str(error))
        return _JobResponse(())


async def _keep_alive(send_row: SendRow) -> None:
    while True:
        await trio.sleep(KEEPALIVE_SECONDS)
        await send_row(())
