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
)
from trio_gossip._model.refusals import is_final
from trio_gossip._util.logs import get_logger

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip._api.cluster import Cluster

logger = get_logger("trio_gossip_transports.member")
neighbours_logger = get_logger("trio_gossip_transports.neighbours")

JOIN_SECONDS: Final = 1.8
"""Maximum time in seconds that startup waits for the seeds and their DNS lookups. The join then
continues in the background. Celery kills a worker that takes four seconds to start.
"""


async def first_join(
    member: Cluster[Any], seeds: Sequence[str], *, neighbours: bool = False
) -> None:
    """Join the seeds and the other members of this host, and wait at most ``JOIN_SECONDS``.

    The join belongs to the member, not to its caller's block, so that a drain can wait for it.

    Raises:
        JoinError: A seed refused this member within that time. A later refusal is logged.
    """
    joiner, ended = member._joiner, trio.Event()  # pyright: ignore[reportPrivateUsage] - private to the package
    is_waiting = True
    failures: list[GossipError] = []

    def refused(error: GossipError) -> None:
        if is_waiting:
            failures.append(error)
        elif not isinstance(error, ClusterStoppedError):
            logger.error("%s; continuing without these seeds", error)

    async def join_seeds() -> None:
        try:
            await member.join(seeds)
        except GossipError as error:
            reasons = error.exceptions if isinstance(error, JoinError) else (error,)
            # A seed that can never be valid has been logged, and need not stop the others.
            valid = [each for each in reasons if not isinstance(each, LocalProtocolError)]
            if valid and not any(map(is_final, valid)):
                logger.warning("%s; retrying in the background", error)
            else:
                refused(error)

    async def join_neighbours() -> None:
        with suppress(LocalProtocolError):  # the member has stopped
            result = await joiner.join_neighbours()
            if result is not None and isinstance(result.error, NameTakenError):
                refused(JoinError(str(result.error), [result.error]))
            elif result is not None and len(member.members()) == 1:
                text = "found no other member of this cluster on this host: %s"
                neighbours_logger.warning(text, result.error)

    async def join() -> None:
        async with joiner.finder.joining(), trio.open_nursery() as nursery:
            if seeds:
                nursery.start_soon(join_seeds)
            if neighbours:
                nursery.start_soon(join_neighbours)
        ended.set()

    if not (seeds or neighbours):
        return
    member._driver.nursery.start_soon(join)  # pyright: ignore[reportPrivateUsage] - private to the package
    with trio.move_on_after(JOIN_SECONDS):
        await ended.wait()
    is_waiting = False
    if failures:
        raise failures[0]
    if not ended.is_set() and len(member.members()) == 1:
        logger.warning(
            "no %s has responded yet; the join continues in the background%s",
            "seed" if seeds else "process on this host",
            f" (first seed: {seeds[0]})" if seeds else "",
        )
