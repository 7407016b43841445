"""The tasks of the jobs' wait for the network. ``services/_finding/network_wait.py`` decides."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.locator import NoNetworkError
from trio_gossip._runtime.exposure import is_loopback
from trio_gossip._runtime.lookups import is_temporary
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip.services._finding.network_wait import Leads, NetworkStage, NetworkWait
from trio_gossip.services._jobs.board import START_SECONDS
from trio_gossip.services._jobs.hosts import OUTVOTED_PATIENCES

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.seed_names import KnownSeed
    from trio_gossip.services._finding.first_join import FirstJoin
    from trio_gossip.services._finding.peers import Peers

LOOK_SECONDS: Final = 1.0
"""Seconds between two looks at the network, and the pause between two joins during the wait."""


class NetworkWatch:
    """Holds a member's jobs back if it has started without a network.

    Args:
        seeds: The remembered seeds by their text.
        join: Tries to join some seeds.
        hold_jobs: Starts no job before the given time.
    """

    def __init__(
        self,
        host: DriverHost,
        first_join: FirstJoin,
        peers: Peers,
        seeds: Mapping[str, KnownSeed],
        *,
        join: Callable[[Mapping[str, KnownSeed]], Awaitable[None]],
        hold_jobs: Callable[[float], None],
    ) -> None:
        self._host = host
        self._first_join = first_join
        self._peers = peers
        self._seeds = seeds
        self._join = join
        self._hold_jobs = hold_jobs
        self._is_watching = False

    def begin(self, nursery: ProtectedNursery, began: float) -> None:
        """Watch the network after a join, if it is the first. Call this before that concludes."""
        config = self._host.config
        # A quorum needs the other hosts anyway, and on the Go protocols jobs go by rank alone.
        if config.quorum or config.wire != "native":
            return
        if self._is_watching or not self._first_join.is_under_way or not any(self._leads()):
            return
        self._is_watching = True
        patience = config.job_patience
        has_lan_seed = any(seed.given.is_lan for seed in self._seeds.values())
        wait = NetworkWait(
            began,
            patience=patience,
            sweep=config.stream_timeout if has_lan_seed else 0.0,
            gathering=min(START_SECONDS, patience),
            until=began + OUTVOTED_PATIENCES * patience,
        )
        self._observe(wait)  # at once, or a job could start before the task does
        if wait.stage is not NetworkStage.OVER:
            nursery.start_soon(self._watch, wait)

    async def _watch(self, wait: NetworkWait) -> None:
        async with ProtectedNursery() as nursery:
            nursery.start_soon(self._keep_asking, wait)
            while wait.stage is not NetworkStage.OVER:
                await trio.sleep(LOOK_SECONDS)
                self._observe(wait)
            nursery.cancel_scope.cancel()

    async def _keep_asking(self, wait: NetworkWait) -> None:
        """Join again and again, because the usual retries become too rare in a long outage."""
        while True:
            await trio.sleep(LOOK_SECONDS)
            is_searching = wait.stage in (NetworkStage.OFFLINE, NetworkStage.BACK)
            if is_searching and not self._first_join.is_under_way:  # that has its own retries
                await self._join(self._seeds)

    def _observe(self, wait: NetworkWait) -> None:
        held_jobs = wait.holds_jobs
        knows_other_host = bool(self._peers.remote)
        locator = self._host.transport.locator
        is_offline = not knows_other_host and self._leads().is_offline(locator)
        wait.observe(trio.current_time(), is_offline=is_offline, knows_other_host=knows_other_host)
        if wait.holds_jobs != held_jobs:
            self._hold_jobs(wait.until if wait.holds_jobs else -math.inf)

    def _leads(self) -> Leads:
        leads = Leads()
        hosts: set[str] = set()
        for seed in self._seeds.values():
            # A sweep that is under way replaces the last one's failure only at its end.
            if isinstance(seed.failure, NoNetworkError) and not seed.attempts:
                leads = leads._replace(has_failed_lookup=True)
            elif seed.given.is_lan:
                leads = leads._replace(has_broadcast=True)
            elif seed.targets or seed.failure is None:
                # A host's own name often resolves to loopback, which says nothing of its network.
                hosts.update(target.host for target in seed.targets if not is_loopback(target))
            elif is_temporary(seed.failure):
                leads = leads._replace(has_failed_lookup=True)
            else:
                leads = leads._replace(has_unknown_name=True)
        return leads._replace(hosts=[host for host in hosts if not self._is_here(host)])

    def _is_here(self, host: str) -> bool:
        return self._peers.is_own(host) or self._peers.is_local(host)
