"""The join with which ``open_member`` starts, and for which it waits only briefly."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import trio

from trio_gossip._model.errors import (
    ClusterStoppedError,
    GossipError,
    JoinError,
    LocalProtocolError,
    NameTakenError,
    PeerUnreachableError,
    RemoteProtocolError,
)
from trio_gossip._model.failures import DialFailure
from trio_gossip._model.refusals import is_final
from trio_gossip._util.logs import get_logger
from trio_gossip._util.nursery import ProtectedNursery

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from trio_gossip._api.cluster import Cluster

logger = get_logger("trio_gossip_transports.member")
neighbours_logger = get_logger("trio_gossip_transports.neighbours")

JOIN_SECONDS: Final = 1.8
"""Maximum time in seconds that startup waits for the seeds and their DNS lookups. The join then
continues in the background. Celery kills a worker that takes four seconds to start.
"""

FIRST_LEASE_SECONDS: Final = 1.0
"""Maximum time in seconds that startup waits for the hosts of ``quorum`` after the join. The member
then starts unready.
"""


def _is_absence(error: Exception) -> bool:
    """Return whether a join failed only because it found no process to talk to."""
    return isinstance(error, PeerUnreachableError) and error.failure in (None, DialFailure.REFUSED)


async def first_lease(member: Cluster[Any]) -> None:
    """Give a member with a quorum a moment to become ready, as one without it usually is by now."""
    if member.config.quorum:
        with trio.move_on_after(FIRST_LEASE_SECONDS), suppress(ClusterStoppedError):
            await member.wait_ready()


async def _start_task(member: Cluster[Any], function: Callable[[], Awaitable[None]]) -> None:
    """Start a task that belongs to the member, or raise ClusterStoppedError."""
    driver = member._driver  # pyright: ignore[reportPrivateUsage] - private to the package
    await driver.check_running()  # the transport may have failed while the web page was opening
    driver.nursery.start_soon(function)


async def first_join(
    member: Cluster[Any], seeds: Sequence[str], *, neighbours: bool = False
) -> None:
    """Join the seeds and the other members of this host, and wait at most ``JOIN_SECONDS``.

    The join belongs to the member, not to its caller's block, so that a drain can wait for it.

    Raises:
        JoinError: A seed refused this member within that time. A later refusal is logged.
    """
    joiner = member._joiner  # pyright: ignore[reportPrivateUsage] - private to the package
    ended = trio.Event()
    is_waiting = True
    refusals: list[GossipError] = []

    def report_refusal(error: GossipError) -> None:
        """Keep the error for the caller while it waits, and log it afterwards."""
        if is_waiting:
            refusals.append(error)
        elif not isinstance(error, ClusterStoppedError):
            logger.error("%s; continuing without these seeds", error)

    async def join_seeds() -> None:
        try:
            await member.join(seeds)
        except GossipError as error:
            reasons = error.exceptions if isinstance(error, JoinError) else (error,)
            # A seed that can never be valid has been logged, and need not stop the others.
            of_valid_seeds = [
                reason for reason in reasons if not isinstance(reason, LocalProtocolError)
            ]
            if not of_valid_seeds or any(map(is_final, of_valid_seeds)):
                report_refusal(error)  # no retry can help
                return
            # If all seeds are this host and nobody is there, this member is simply the first.
            are_seeds_local = joiner.finder.finding.silence.are_all_here
            is_first = are_seeds_local and all(map(_is_absence, of_valid_seeds))
            if not is_first:
                logger.warning("%s; retrying in the background", error)

    async def join_neighbours() -> None:
        with suppress(LocalProtocolError):  # the member has stopped
            result = await joiner.join_neighbours()
            error = None if result is None else result.error
            if error is None:
                return
            if isinstance(error, NameTakenError):
                report_refusal(JoinError(str(error), [error]))
                return
            if isinstance(error, RemoteProtocolError) and error.reason == "leaving":
                return  # a neighbour that is leaving is no fault
            if len(member.members()) == 1:  # the failure matters only to a member that is alone
                text = "found no other member of this cluster on this host: %s"
                neighbours_logger.warning(text, error)

    async def join() -> None:
        async with joiner.finder.joining(), ProtectedNursery() as nursery:
            if seeds:
                nursery.start_soon(join_seeds)
            if neighbours:
                nursery.start_soon(join_neighbours)
        ended.set()

    if not (seeds or neighbours):
        return
    await _start_task(member, join)
    with trio.move_on_after(JOIN_SECONDS):
        await ended.wait()
    is_waiting = False
    if refusals:
        raise refusals[0]
    # One slow seed is not worth a warning if another has been joined.
    if not ended.is_set() and len(member.members()) == 1:
        logger.warning(
            "no %s has responded yet; the join continues in the background%s",
            "seed" if seeds else "process on this host",
            f" (first seed: {seeds[0]})" if seeds else "",
        )
