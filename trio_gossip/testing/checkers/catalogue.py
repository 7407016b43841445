"""The list of built-in checkers, and :func:`attach`, which connects checkers to a simulation."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip.codec.messages import IndirectPing
from trio_gossip.testing.checkers import (
    bounds,
    convergence,
    delivery,
    detection,
    incarnations,
    membership,
    secrecy,
    traffic,
)
from trio_gossip.testing.checkers.base import Checker
from trio_gossip.testing.checkers.inside import (
    INDIRECT_PING,
    PING,
    carries_updates,
    first_code,
    messages_of,
    tunnelled_packets_of,
)
from trio_gossip.testing.simulation.observers import Observer

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from trio_gossip._model.addresses import Address
    from trio_gossip.engine.outputs import Output
    from trio_gossip.testing.checkers.base import Findings
    from trio_gossip.testing.simulation.process import Process
    from trio_gossip.testing.simulation.simulation import Simulation

ALL: Final[tuple[type[Checker], ...]] = (
    incarnations.IncarnationMonotone,
    incarnations.ClaimOrder,
    incarnations.NoResurrection,
    incarnations.OwnIncarnation,
    incarnations.OneContent,
    incarnations.NoOwnDeath,
    incarnations.Refutation,
    membership.OwnGoodbye,
    membership.GoodbyeBelieved,
    membership.LeaveIsLeft,
    detection.NoFalseFailure,
    detection.DetectionBound,
    detection.OutagesForgiven,
    detection.GoneIsKnown,
    membership.EndedIsGone,
    membership.LivesApart,
    detection.BuriedComesBack,
    convergence.Healing,
    convergence.Convergence,
    convergence.MissedIsRepaired,
    convergence.StateGoesForward,
    convergence.DeletedStaysDeleted,
    convergence.StateOwn,
    convergence.StateBounded,
    convergence.StateAgrees,
    convergence.SharedKeysStay,
    convergence.NoKeyIsLost,
    delivery.BroadcastOnce,
    delivery.BroadcastsInOrder,
    delivery.BroadcastToAll,
    delivery.AnnouncedToAll,
    delivery.ReliableDelivery,
    membership.VersionsWithoutGap,
    membership.LegalTransitions,
    membership.ReapTime,
    membership.EventsMatchTable,
    traffic.PacketLimit,
    traffic.WellFormed,
    traffic.Amplification,
    bounds.QueueBounds,
    bounds.MemoryBounds,
    bounds.TimersKept,
    bounds.CommandsComplete,
    bounds.Progress,
    membership.JoinOutcome,
    delivery.DeliveredWhole,
    membership.VerdictHasCause,
    secrecy.NothingInClear,
    secrecy.NoncesOnce,
    secrecy.AcceptedOnce,
    secrecy.KeysChanged,
    secrecy.KeysShared,
)
"""All built-in rules. Each class's docstring gives the invariant, its source and its tolerances.
The manual prints the first paragraph of each docstring.
"""

TICK_SECONDS: Final = 1.0
"""Interval between calls of :meth:`Checker.tick`, in virtual seconds."""


class Checkers(Observer):
    """The checkers attached to one simulation, as returned by :func:`~trio_gossip.testing.attach`.

    This object inspects each packet once, and dispatches it to the hooks of all its checkers.
    """

    def __init__(self, simulation: Simulation, members: Iterable[Checker]) -> None:
        self._simulation = simulation
        self.members = tuple(members)
        self._next_tick = 0.0
        self._answering = False
        self._tunnelled: dict[Process, int] = {}
        """The number of packets that each process had received over streams before this turn."""
        self._has_input = False
        self._news_sent = self._overrides_of("news_sent")
        self._news_arrived = self._overrides_of("news_arrived")
        self._ping_sent = self._overrides_of("ping_sent")
        self._request_arrived = self._overrides_of("request_arrived")
        self._taken = self._overrides_of("taken")
        self._ticked = self._overrides_of("tick")

    def _overrides_of(self, hook: str) -> list[Callable[..., None]]:
        """Return the bound methods of the checkers that override a hook of :class:`Checker`."""
        return [
            getattr(checker, hook)
            for checker in self.members
            if getattr(type(checker), hook) is not getattr(Checker, hook)
        ]

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        """Dispatch a sent packet to the ``ping_sent`` and ``news_sent`` hooks."""
        if first_code(data) == PING:
            for hook in self._ping_sent:
                hook(process, address)
        if carries_updates(data):
            messages = messages_of(data)
            is_tunnelled = tunnelled_packets_of(process) > self._tunnelled.get(process, 0)
            for hook in self._news_sent:
                hook(process, messages, address, answering=self._answering or is_tunnelled)

    def arrived(self, process: Process, data: bytes, source: Address) -> None:
        """Dispatch a received packet to the ``news_arrived`` and ``request_arrived`` hooks."""
        self._answering = True
        if carries_updates(data):
            self._has_input = True
            messages = messages_of(data)
            for hook in self._news_arrived:
                hook(process, messages, data, source)
        elif first_code(data) != INDIRECT_PING:
            return
        for message in messages_of(data):
            if isinstance(message, IndirectPing):
                self._has_input = True
                for hook in self._request_arrived:
                    hook(process, message, source)

    def turned(self, process: Process, outputs: list[Output]) -> None:
        """Call the ``taken`` hooks, and once per second the ``tick`` hooks.

        Ticks run here because all state is consistent between two turns.
        """
        self._answering = False
        if tunnelled := tunnelled_packets_of(process):
            self._tunnelled[process] = tunnelled
        if self._has_input:
            self._has_input = False
            for hook in self._taken:
                hook(process)
        if self._simulation.schedule.now >= self._next_tick:
            self._next_tick = math.floor(self._simulation.now) + TICK_SECONDS
            for hook in self._ticked:
                hook()

    def calm(self) -> None:
        """Notify every checker that fault injection has ended."""
        for checker in self.members:
            checker.calm()

    def finish(self) -> None:
        """Notify every checker that the run is over, so that it runs its final checks."""
        for checker in self.members:
            checker.finish()


def attach(
    simulation: Simulation, findings: Findings, checkers: Iterable[type[Checker]] = ALL
) -> Checkers:
    """Attach checkers to a simulation. Call this before starting any process.

    Args:
        simulation: The simulation to observe.
        findings: The object that collects the results.
        checkers: The checker classes. A new instance of each is created.
    """
    made = Checkers(simulation, [checker(simulation, findings) for checker in checkers])
    for checker in made.members:
        simulation.observe(checker)
    simulation.observe(made)
    return made
