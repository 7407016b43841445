"""The wait before the block of ``open_member``, so that the program's first read is right."""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import trio

from trio_gossip._bootstrap.first_join import first_join
from trio_gossip._bootstrap.protection import (
    check_accepted,
    check_join_accepted,
    fatal_rejection,
    rejoin_with_older_key,
)
from trio_gossip._model.errors import ClusterStoppedError, ConfigError, GossipError
from trio_gossip._util.logs import get_logger

if TYPE_CHECKING:
    from trio_gossip._api.cluster import Cluster
    from trio_gossip._bootstrap.assembly import MemberPlan

logger = get_logger("trio_gossip_transports.member")

START_TIMEOUT: Final = 15.0
"""The default of ``start_timeout``. It outlasts the ten seconds for which a first host waits for
silent seeds, and leaves the program half of the 30 after which gunicorn kills a starting worker.
"""

FIRST_LEASE_SECONDS: Final = 1.0
"""Maximum time in seconds that startup waits for the hosts of ``quorum``, if the member has saved
keys. It may then start unready.
"""


def start_seconds(start_timeout: object) -> float:
    """Return the seconds that the argument ``start_timeout`` allows."""
    if start_timeout is None:
        return math.inf
    if isinstance(start_timeout, bool) or not isinstance(start_timeout, int | float):
        kind = type(start_timeout).__name__
        raise TypeError(f"start_timeout must be a number of seconds or None, not {kind}")
    if math.isnan(start_timeout) or start_timeout < 0:
        raise ConfigError(f"start_timeout ({start_timeout}) must be zero or more seconds")
    return start_timeout


class _Refusals:
    """The errors that no retry can cure. One cancels the start; any after the start is logged."""

    def __init__(self) -> None:
        self.scope = trio.CancelScope()
        self._first: GossipError | None = None
        self._has_started = False

    def report(self, error: GossipError) -> None:
        if not self._has_started:
            self._first = self._first or error
            self.scope.cancel()
        elif not isinstance(error, ClusterStoppedError):
            logger.error("%s; continuing without these seeds", error)

    def end_start(self) -> None:
        """Raise the first error, if there was one."""
        self._has_started = True
        if self._first is not None:
            raise self._first


async def _first_lease(member: Cluster[Any]) -> None:
    """Give a member with a quorum a moment to become ready, as one without it usually is by now."""
    if member.config.quorum:
        with trio.move_on_after(FIRST_LEASE_SECONDS), suppress(ClusterStoppedError):
            await member.wait_ready()


async def _wait_for_keys(member: Cluster[Any], plan: MemberPlan) -> None:
    """Wait until the member has its keys or is alone, or until its start is bound to fail."""
    features = member._driver.features
    readiness = features.readiness

    def is_rejected() -> bool:
        # While the join is under way, another seed may still accept the member.
        return not readiness.first_join.is_under_way and fatal_rejection(member, plan) is not None

    def is_waiting() -> bool:
        return features.key_gate.is_awaited and not is_rejected()

    await readiness.wait_while(is_waiting)
    await rejoin_with_older_key(member, plan)  # a slow seed's rejection may have ended the wait
    await readiness.wait_while(is_waiting)


async def wait_for_start(member: Cluster[Any], plan: MemberPlan, seconds: float) -> None:
    """Join the cluster, and wait at most ``seconds`` until the member has its keys or is the first.

    Raises:
        JoinError: The cluster has refused this member within that time.
    """
    features = member._driver.features
    refusals = _Refusals()
    with trio.move_on_after(seconds) as patience, refusals.scope:
        await first_join(
            member,
            plan.seeds,
            refusals.report,
            # A member with a port or a transport of its own does not search its host.
            neighbours=bool(plan.other_ports),
            snapshot=plan.snapshot,
        )
        await check_accepted(member, plan)  # now, so that a silent seed does not delay the error
        await _first_lease(member)
        await _wait_for_keys(member, plan)
    refusals.end_start()
    check_join_accepted(member, plan)  # a slow seed may have rejected this member since

    cause = features.readiness.cause
    if not patience.cancelled_caught or cause is None:
        return
    if features.key_gate.arrival.is_readable:
        logger.warning("start_timeout has passed, so keys may be out of date: %s", cause)
    else:
        logger.warning("start_timeout has passed, so reads raise until the keys arrive: %s", cause)
