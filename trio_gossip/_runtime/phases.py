"""Randomness that keeps the periodic traffic of different members from being sent in step.

One event, such as a new subscriber, starts the same timer on every member. If each of them then
writes to all others at the same moment, the burst grows with the square of the cluster's size.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from trio_gossip._model.config.settings import Config


def phase_generator(config: Config, timer: str) -> random.Random:
    """Return the generator that chooses where in its period one of a member's timers fires.

    The engine's generator would not do, because members may share a ``seed``. With the member's
    name mixed in, they differ, and a seeded run is still repeatable.
    """
    if config.seed is None:
        return random.Random()
    return random.Random(f"{config.seed} {timer} {config.name}")
