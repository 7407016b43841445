"""Timing tables for the manual, computed with the classes that the engine uses."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from trio_gossip._model.config.settings import Config
from trio_gossip._model.failures import Evidence
from trio_gossip.engine._detector.lifeguard import Suspicion
from trio_gossip.engine._detector.suspicion import GradedSuspicion
from trio_gossip.engine._queue.pace import (
    confirmations_wanted,
    push_pull_scale,
    retransmit_limit,
    suspicion_minimum,
)

SIZES: Final = (2, 3, 4, 10, 30, 100, 1000, 10000)


def suspicion_rows() -> Iterator[list[str]]:
    """Yield each cluster size with its LAN suspicion timeouts for 0, 1 and 2 confirmations."""
    config = Config.lan(name="x")
    for n in SIZES:
        minimum = suspicion_minimum(config.suspicion_mult, n, config.probe_interval)
        wanted = confirmations_wanted(config.suspicion_mult, n)
        row = [str(n)]
        for confirmations in range(3):
            suspicion = Suspicion(
                incarnation=1,
                started=0.0,
                minimum=minimum,
                maximum=minimum * config.suspicion_max_timeout_mult,
                wanted=wanted,
                accusers=[str(number) for number in range(confirmations + 1)],
            )
            possible = confirmations <= wanted
            row.append(f"{suspicion.timeout:.2f}" if possible else "")
        yield row


def graded_rows() -> Iterator[list[str]]:
    """Yield each kind of evidence with its suspicion timeouts in the LAN profile.

    The columns are for 0, 1 and 2 confirmations, and for a cluster of two members.
    """
    config = Config.lan(name="x")
    for evidence in Evidence:
        row = [f"`{evidence.name}`"]
        for wanted, confirmations in ((2, 0), (2, 1), (2, 2), (0, 0)):
            found = {str(number): evidence for number in range(confirmations + 1)}
            suspicion = GradedSuspicion(1, 0.0, 0.0, wanted, found)
            possible = suspicion.evidence is evidence
            row.append(f"{suspicion.duration(config, 0):.2f}" if possible else "")
        yield row


def scale_rows() -> Iterator[list[str]]:
    """Yield each cluster size with its retransmit limit and its push/pull interval in seconds."""
    config = Config.lan(name="x")
    for n in SIZES:
        interval = config.push_pull_interval * push_pull_scale(n)
        yield [str(n), str(retransmit_limit(config.retransmit_mult, n)), f"{interval:g}"]
