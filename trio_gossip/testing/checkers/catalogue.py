"""All checkers, and how they are set on a simulation together."""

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
    carries_news,
    first_code,
    messages_of,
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
    detection.ProbeRate,
    detection.OutagesForgiven,
    detection.GoneIsKnown,
    membership.EndedIsGone,
    membership.LivesApart,
    detection.BuriedComesBack,
    convergence.Healing,
    convergence.Convergence,
    traffic.Quiescence,
    convergence.MissedIsRepaired,
    convergence.StateGoesForward,
    convergence.DeletedStaysDeleted,
    convergence.StateOwn,
    convergence.StateBounded,
    convergence.StateAgrees,
    convergence.SharedKeysStay,
    convergence.NoKeyIsLost,
    traffic.SendsPerRumour,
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
"""Every rule. Each class says in its docstring what it demands, where that is from, and what it
tolerates."""

TICK_SECONDS: Final = 1.0
"""Virtual seconds between two ticks of the checkers."""


class Checkers(Observer):
    """Some checkers on one simulation, made by :func:`~trio_gossip.testing.attach`. Looks at each
    packet for all.
    """

    def __init__(self, simulation: Simulation, members: Iterable[Checker]) -> None:
        self._simulation = simulation
        self.members = tuple(members)
        self._next_tick = 0.0
        self._answering = False
        self._taking = False
        self._news_sent = self._wanted("news_sent")
        self._news_arrived = self._wanted("news_arrived")
        self._ping_sent = self._wanted("ping_sent")
        self._request_arrived = self._wanted("request_arrived")
        self._taken = self._wanted("taken")
        self._ticked = self._wanted("tick")

    def _wanted(self, hook: str) -> list[Callable[..., None]]:
        """The methods of the checkers that have overridden a hook of :class:`Checker`."""
        return [
            getattr(checker, hook)
            for checker in self.members
            if getattr(type(checker), hook) is not getattr(Checker, hook)
        ]

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        """See :class:`Observer`."""
        if first_code(data) == PING:
            for hook in self._ping_sent:
                hook(process, address)
        if carries_news(data):
            messages = messages_of(data)
            for hook in self._news_sent:
                hook(process, messages, address, answering=self._answering)

    def arrived(self, process: Process, data: bytes, source: Address) -> None:
        """See :class:`Observer`."""
        self._answering = True
        if carries_news(data):
            self._taking = True
            messages = messages_of(data)
            for hook in self._news_arrived:
                hook(process, messages, data, source)
        elif first_code(data) != INDIRECT_PING:
            return
        for message in messages_of(data):
            if isinstance(message, IndirectPing):
                self._taking = True
                for hook in self._request_arrived:
                    hook(process, message, source)

    def turned(self, process: Process, outputs: list[Output]) -> None:
        """See :class:`Observer`. Between two steps, with everything in order, is also the time for
        what is done once a second.
        """
        self._answering = False
        if self._taking:
            self._taking = False
            for hook in self._taken:
                hook(process)
        if self._simulation.schedule.now >= self._next_tick:
            self._next_tick = math.floor(self._simulation.now) + TICK_SECONDS
            for hook in self._ticked:
                hook()

    def calm(self) -> None:
        """Say that the faults have stopped."""
        for checker in self.members:
            checker.calm()

    def finish(self) -> None:
        """Say that the run is over."""
        for checker in self.members:
            checker.finish()


def attach(
    simulation: Simulation, findings: Findings, checkers: Iterable[type[Checker]] = ALL
) -> Checkers:
    """Set checkers on a simulation in which nothing has started yet.

    Args:
        simulation: what they look at.
        findings: where they say what they saw.
        checkers: which ones; each is made anew.
    """
    made = Checkers(simulation, [checker(simulation, findings) for checker in checkers])
    for checker in made.members:
        simulation.observe(checker)
    simulation.observe(made)
    return made
