"""The settings of a comparison, and the clusters that its cases start."""

from __future__ import annotations

import random
from collections.abc import Sequence
from contextlib import AbstractContextManager

import attrs

from detection.arena import START_SECONDS, Arena, Host, open_arenas, pump_all, wait_all
from detection.sides import Side


@attrs.frozen
class Plan:
    """The settings of a comparison.

    Attributes:
        sides: The contenders.
        rng: Source of all random choices.
        runs: Samples for each row and contender.
        members: Size of the cluster that loses half of its members, or broadcasts.
        hosts: Size of the cluster that splits.
        settle_seconds: Time for the gossip about the joins to die down.
        split_seconds: Minimum duration of a split.
        broadcast_seconds: Duration of one run of broadcasts.
        limit: Seconds for which a run waits for its result.
    """

    sides: Sequence[Side]
    rng: random.Random
    runs: int
    members: int
    hosts: int
    settle_seconds: float
    split_seconds: float
    broadcast_seconds: float
    limit: float

    def clusters(self, n: int, hosts: Sequence[Host] = ()) -> AbstractContextManager[list[Arena]]:
        """Start a new cluster of ``n`` members for each contender."""
        return open_arenas(self.sides, n, self.rng.getrandbits(32), hosts)

    def settle(self, arenas: Sequence[Arena]) -> None:
        """Let new clusters come to rest.

        Raises:
            RuntimeError: A cluster lost a member, and did not get it back in time.
        """
        # A fault at a fixed phase of the probe interval would bias the sample.
        pump_all(arenas, self.settle_seconds + self.rng.random())
        wait_all(arenas, Arena.is_converged, "all members see each other", START_SECONDS)
