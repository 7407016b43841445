"""Which ports of a host a search probes, and when. A search must not look like a port scan.

The processes of a host take the first free port, so most hosts have a member on the first one. If
not, the cluster's signposts name a member. Older builds have none, but after a reload their ``n``
workers have the ports from the ``n``-th on, so one of them is on a *rung*: the first, second,
fourth or eighth port after the first, and so on. A slow sweep finds all others.

A host without a member gets at most 25 packets in the first ``FRUGAL_SECONDS``: 12 for the first
survey, or up to 19 if it drops them at first, and one for each poll.
"""

from __future__ import annotations

import math
from enum import Enum, auto
from typing import TYPE_CHECKING, Final

from trio_gossip._model import seeds
from trio_gossip.services._finding.survey import Plan, Survey

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

FRUGAL_SECONDS: Final = 30.0
"""Seconds after the first search of a host in which a round sends it one packet at most. Later
rounds also sweep its ports.
"""

POLL_SECONDS: Final = 3.5
"""Seconds between two of those packets. At first, the pause is the time since the first search."""

KNOCK_SECONDS: Final = 0.9
"""Seconds for which a round waits for a host. The kernel would repeat the attempt after one."""

SWEEP_PORTS: Final = 16
"""Number of further ports that each round probes after ``FRUGAL_SECONDS``."""

_RUNGS: Final = (1, 2, 4, 8, 16, 32, 64, 128)


class Seen(Enum):
    """What the first port of a host has shown."""

    NOTHING = auto()
    """The host has not responded. Once it does, its members may be on any port."""
    CLOSED = auto()
    """The next process to start there takes this port."""
    IN_USE = auto()
    """The next process to start there takes another port, which its signpost names."""


class Prober:
    """The plans for the surveys of one place.

    Args:
        port: The only port, or None for all ports that members choose from.
    """

    def __init__(self, port: int | None) -> None:
        self.ports = seeds.member_ports() if port is None else [port]
        self._is_host = port is None
        self.seen = Seen.NOTHING
        self._first_at = math.inf
        self._last_at = -math.inf
        self._rounds = 0

    def is_rested(self, now: float) -> bool:
        """Return whether a place without a known process may be surveyed again."""
        age = self._last_at - self._first_at
        return not self._is_frugal(now) or now - self._last_at >= min(age, POLL_SECONDS)

    def _is_frugal(self, now: float) -> bool:
        return self._first_at <= now < self._first_at + FRUGAL_SECONDS

    def plan(
        self, pending: Sequence[int], signposts: Sequence[int], now: float, timeout: float | None
    ) -> Plan:
        """Return the plan for a seed.

        Args:
            pending: Ports with a process that has to be followed up on.
            signposts: The cluster's signposts.
            now: The current time.
            timeout: Seconds for which a join waits, or None for a round.
        """
        first = self.ports[0]
        is_poll = self._is_frugal(now) and not (timeout or pending)
        self._first_at, self._last_at = min(self._first_at, now), now
        self._rounds += 1
        plan = Plan(timeout or KNOCK_SECONDS, [[*dict.fromkeys([*pending, first])]], first)
        plan = plan._replace(is_patient=not timeout)
        if not self._is_host:  # the engine retries a seed with a port
            return plan if timeout or pending else plan._replace(knock=None)
        connected = {*self.ports[: seeds.NEAR_PORTS], *signposts, *pending}
        plan = plan._replace(connected=connected, signposts=signposts, ports=self.ports)
        if timeout or self.seen is Seen.NOTHING:
            rungs = [self.ports[number] for number in _RUNGS if number < len(self.ports)]
            plan = plan._replace(waves=[signposts, rungs], is_thorough=True)
        elif not is_poll:
            plan = plan._replace(waves=[[*signposts, *self._sweep()]])
        return self._poll(plan, signposts) if is_poll else plan

    def _poll(self, plan: Plan, signposts: Sequence[int]) -> Plan:
        """Cut a plan down to the packet that is most likely to find a newcomer."""
        query = plan._replace(knock=None)
        knock = plan._replace(batches=())
        if self.seen is Seen.NOTHING:  # a firewall may pass only one protocol
            return query if self._rounds % 2 else knock
        # Two polls in three try the likely way, and the third makes up for a lost packet.
        if (self.seen is Seen.CLOSED) is bool(self._rounds % 3):
            return knock if self.seen is Seen.CLOSED else query
        return knock._replace(knock=signposts[self._rounds // 3 % len(signposts)])

    def plan_nearby(
        self,
        pending: Sequence[int],
        signposts: Sequence[int],
        is_taken: Callable[[int], bool],
        timeout: float | None,
    ) -> Plan:
        """Return the plan for this member's own host, whose ports it tests without a packet."""
        self._rounds += 1
        ports = sorted({*pending, *(self.ports if timeout else [self.ports[0], *self._sweep()])})
        taken = [port for port in ports if is_taken(port)]
        return Plan(
            timeout or KNOCK_SECONDS,
            [each for each in (taken[: seeds.NEAR_PORTS], taken[seeds.NEAR_PORTS :]) if each],
            waves=[signposts] if taken or not timeout else [],
            connected=signposts,
            signposts=signposts,
            ports=self.ports,
            is_thorough=bool(timeout),
            listening=taken,
            closed={*ports} - {*taken, *signposts},
        )

    def _sweep(self) -> list[int]:
        """Return the next few of the ports that all builds take, and of the others."""
        near = self.ports[1 : seeds.NEAR_PORTS]
        far = self.ports[seeds.NEAR_PORTS :]
        parts = ((near, SWEEP_PORTS // 4), (far, 3 * SWEEP_PORTS // 4))
        return [
            ports[(self._rounds * count + offset) % len(ports)]
            for ports, count in parts
            for offset in range(min(count, len(ports)))
        ]

    def record(self, survey: Survey) -> None:
        """Record what a survey has shown of the first port."""
        first = self.ports[0]
        if first in survey.beacons or first in survey.silent:
            self.seen = Seen.IN_USE
        elif survey.plan.knock == first:
            self.seen = Seen.CLOSED if survey.is_reachable else Seen.NOTHING
