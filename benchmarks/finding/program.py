"""What a program declares, and what it is given for one run."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager

import attrs

from finding.database import Database
from trio_gossip.testing import AsyncioNetwork, GossipNetwork

Network = GossipNetwork | AsyncioNetwork


class BrokenPromiseError(AssertionError):
    """The damage that a program's mistake does. Only this error counts as a finding."""


@attrs.frozen
class Faults:
    """The faults that a program should survive, as the arguments of ``random_faults``.

    Attributes:
        kinds: The kinds of fault.
        members: The possible victims.
        up_to: The longest duration of each kind in seconds. For "slow" it is the latency, for
            "clock" the error, and for "lossy" the share of packets.
        at_once: How many members may be victims at the same time.
    """

    kinds: tuple[str, ...]
    members: tuple[str, ...]
    up_to: Mapping[str, float] = attrs.field(factory=dict)
    at_once: int = 1


@attrs.frozen
class Run:
    """One run of a program.

    Attributes:
        network: The simulated network.
        database: The database that all processes share.
        fixed: Whether to run the twin without the mistake.
        faults: Returns the block in which faults are injected. After it, all members run.
    """

    network: Network
    database: Database
    fixed: bool
    faults: Callable[[], AbstractAsyncContextManager[object]]


@attrs.frozen
class Program:
    """A program with one mistake, and its test.

    Attributes:
        network: The kind of network, which selects trio or asyncio.
        faults: The faults that the fixed twin survives.
        scenario: Starts the processes, plays the workload, and checks the program's promise.
        witness: Plays faults that are placed to reveal the mistake. It stays within ``faults``.
    """

    network: type[Network]
    faults: Faults
    scenario: Callable[[Run], Awaitable[None]]
    witness: Callable[[Network, Database], Awaitable[None]]


def promise(is_kept: bool, damage: str) -> None:
    """Raise BrokenPromiseError with the text ``damage``, unless the promise is kept."""
    if not is_kept:
        raise BrokenPromiseError(damage)
