"""Which ports of a host a search probes, and when. A search must not look like a port scan.

The processes of a host take the first free port, so most hosts have a member on the first one. If
not, the cluster's signposts name a member. Another program may hold those ports. But after a
reload, ``n`` workers have the ports from the ``n``-th on, so one of them is on a *rung*: the first,
second, fourth or eighth port after the first, and so on. A slow sweep finds all others.

A host without a member gets at most 25 packets in the first ``FRUGAL_SECONDS``: 12 for the first
survey, or up to 19 if it drops them at first, and one for each later round, called a *poll*.
"""

from __future__ import annotations

import math
from enum import Enum, auto
from typing import TYPE_CHECKING, Final

from trio_gossip._model import seeds
from trio_gossip.services._finding.survey import Survey, SurveyPlan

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


class FirstPort(Enum):
    """What the first port of a host has shown."""

    UNKNOWN = auto()
    """The host has not responded. Once it does, its members may be on any port."""
    CLOSED = auto()
    """The next process to start there takes this port."""
    IN_USE = auto()
    """The next process to start there takes another port, which its signpost names."""


class Prober:
    """The plans for the surveys of a place, which is one ``port``, or a whole host if that is None.

    Attributes:
        ports: The ports of the place, in the order in which members take them.
    """

    def __init__(self, port: int | None) -> None:
        self.ports = seeds.member_ports() if port is None else [port]
        self._is_whole_host = port is None
        self._first_port = FirstPort.UNKNOWN
        self._first_survey_at = math.inf
        self._last_survey_at = -math.inf
        self._surveys = 0

    def is_rested(self, now: float) -> bool:
        """Return whether a place without a known process may be surveyed again."""
        if not self._is_frugal(now):
            return True
        # The pause is the time from the first survey to the last, so it doubles each time.
        pause = min(self._last_survey_at - self._first_survey_at, POLL_SECONDS)
        return now - self._last_survey_at >= pause

    def _is_frugal(self, now: float) -> bool:
        """Return whether the first survey has been made, less than ``FRUGAL_SECONDS`` ago."""
        return self._first_survey_at <= now < self._first_survey_at + FRUGAL_SECONDS

    def plan(
        self, pending: Sequence[int], signposts: Sequence[int], now: float, timeout: float | None
    ) -> SurveyPlan:
        """Count a survey of a seed, and return its plan.

        ``pending`` are the ports with a process that has to be followed up on. ``timeout`` is the
        seconds for which a join waits, or None for a round.
        """
        is_join = bool(timeout)
        is_routine = not is_join and not pending
        # A poll is a round of one packet. A join, or a process to follow up on, is worth more.
        is_poll = is_routine and self._is_frugal(now)
        self._first_survey_at = min(self._first_survey_at, now)
        self._last_survey_at = now
        self._surveys += 1

        first = self.ports[0]
        plan = SurveyPlan(
            timeout=timeout or KNOCK_SECONDS,
            batches=[list(dict.fromkeys([*pending, first]))],
            knock=first,
            awaits_late_beacons=not is_join,
        )
        if not self._is_whole_host:
            # The engine dials a seed with a port anyway, so a routine round only queries it.
            return plan._replace(knock=None) if is_routine else plan

        plan = plan._replace(
            # Most members are on the near ports. If UDP is blocked, only a connection reveals them.
            connect_ports={*self.ports[: seeds.NEAR_PORTS], *signposts, *pending},
            signposts=signposts,
            member_ports=self.ports,
        )
        # A host that is new or has come back gets the search of a join. After reloads its members
        # may be on far ports only, which the sweep would take long to reach.
        if is_join or self._first_port is FirstPort.UNKNOWN:
            rungs = [self.ports[index] for index in _RUNGS if index < len(self.ports)]
            plan = plan._replace(waves=[signposts, rungs], is_thorough=True)
        elif not is_poll:
            plan = plan._replace(waves=[[*signposts, *self._sweep()]])
        return self._poll(plan, signposts) if is_poll else plan

    def _poll(self, plan: SurveyPlan, signposts: Sequence[int]) -> SurveyPlan:
        """Cut the start of a plan down to the packet that is most likely to find a newcomer."""
        query_first_port = plan._replace(knock=None)
        knock_first_port = plan._replace(batches=())
        if self._first_port is FirstPort.UNKNOWN:  # a firewall may pass only one protocol
            return query_first_port if self._surveys % 2 == 1 else knock_first_port

        # Two polls in three try the likely way, and the third makes up for a lost packet. A
        # newcomer takes the first port if that is free. Otherwise only a signpost tells of it.
        is_third = self._surveys % 3 == 0
        if self._first_port is FirstPort.CLOSED and not is_third:
            return knock_first_port
        if self._first_port is FirstPort.IN_USE and is_third:
            return query_first_port
        signpost = signposts[self._surveys // 3 % len(signposts)]
        return plan._replace(batches=(), knock=signpost)

    def plan_nearby(
        self,
        pending: Sequence[int],
        signposts: Sequence[int],
        is_taken: Callable[[int], bool],
        timeout: float | None,
    ) -> SurveyPlan:
        """Count a survey of this member's own host, and return its plan.

        ``is_taken`` tests a port without a packet, so a join can afford to test all of them. See
        :meth:`plan` for the other arguments.
        """
        is_join = bool(timeout)
        self._surveys += 1
        candidates = self.ports if is_join else [self.ports[0], *self._sweep()]
        tested = sorted({*pending, *candidates})
        taken = [port for port in tested if is_taken(port)]
        batches = [taken[: seeds.NEAR_PORTS], taken[seeds.NEAR_PORTS :]]
        # A join that finds all ports free knows that it is alone. Otherwise a signpost may name a
        # port that was not tested, or show that a silent process is of this cluster.
        is_alone = is_join and not taken
        return SurveyPlan(
            timeout=timeout or KNOCK_SECONDS,
            batches=[batch for batch in batches if batch],
            waves=[] if is_alone else [signposts],
            connect_ports=signposts,
            signposts=signposts,
            member_ports=self.ports,
            is_thorough=is_join,
            known_open=taken,
            known_closed={*tested} - {*taken, *signposts},
        )

    def _sweep(self) -> list[int]:
        """Return the next few of the near ports, and of the far ones."""
        near = self.ports[1 : seeds.NEAR_PORTS]
        far = self.ports[seeds.NEAR_PORTS :]
        # The shares are tuning: with any others, each port still gets its turn. These visit the few
        # near ports, where most members are, about ten times as often as a far one.
        return [*self._next_of(near, SWEEP_PORTS // 4), *self._next_of(far, 3 * SWEEP_PORTS // 4)]

    def _next_of(self, ports: Sequence[int], count: int) -> list[int]:
        """Return ``count`` of the ports. Each survey continues where the last one stopped."""
        start = self._surveys * count
        return [ports[(start + offset) % len(ports)] for offset in range(min(count, len(ports)))]

    def record(self, survey: Survey) -> None:
        """Record what a survey has shown of the first port."""
        first = self.ports[0]
        if first in survey.beacons or first in survey.silent:
            self._first_port = FirstPort.IN_USE
        elif survey.plan.knock == first:  # a query without a response would prove nothing
            self._first_port = FirstPort.CLOSED if survey.is_reachable else FirstPort.UNKNOWN
