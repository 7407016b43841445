"""A survey finds out which processes listen on some ports of a host, and whose they are.

It queries the ports with beacons, and connects to some of those that do not respond. The kernel
accepts a connection even for a busy process, so that tells a silent process from a closed port.
"""

from __future__ import annotations

import errno
import math
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from trio_gossip.codec._beacon import Beacon

RESPONSE_SECONDS: Final = 0.01
"""Seconds for which a survey waits for the responses to one batch of queries."""

SILENT_SECONDS: Final = 0.6
"""Seconds for which a survey keeps querying a port that accepts connections but does not respond.
Its process may be paused, may be an older member, or may be another program.
"""


class Plan(NamedTuple):
    """The ports of a survey.

    Attributes:
        batches: The ports to query. A batch follows only if the earlier ones had no wanted process.
        connect: Ports to connect to if they do not respond. The first one tests the host.
        listening: Ports that are known to accept connections.
        closed: Ports that are known to accept none.
        is_patient: Whether to wait ``SILENT_SECONDS`` for ports of which nothing is known.
    """

    batches: Sequence[Sequence[int]] = ()
    connect: Sequence[int] = ()
    listening: Collection[int] = ()
    closed: Collection[int] = ()
    is_patient: bool = False


class Phase(Enum):
    """The state of a survey. A wanted response ends it in any phase."""

    QUERYING = auto()
    """A batch of queries is out."""
    KNOCKING = auto()
    """One connection attempt is out, which shows whether the host is up, and how far away."""
    SCANNING = auto()
    """The other connection attempts are out."""
    LISTENING = auto()
    """Silent ports are queried again."""
    DONE = auto()


class Survey:
    """One survey. Call :meth:`advance` at first, after each input, and at ``deadline``.

    Args:
        plan: The ports.
        is_wanted: Judges the response from a port.
        timeout: Seconds for the first connection attempt.

    Attributes:
        beacons: The responses, by port.
        closed: The ports that accept no connections, each with the error.
        is_found: Whether a wanted process has responded.
    """

    def __init__(
        self, plan: Plan, is_wanted: Callable[[int, Beacon], bool], timeout: float
    ) -> None:
        self._plan, self._is_wanted, self._timeout = plan, is_wanted, timeout
        self.phase = Phase.QUERYING if plan.batches else Phase.DONE
        self.deadline = -math.inf
        self.beacons: dict[int, Beacon] = {}
        self.closed: dict[int, OSError] = dict.fromkeys(plan.closed, ConnectionRefusedError())
        self.is_found = False
        self._listening = set(plan.listening)
        self._received_at: dict[int, float] = {}
        self._batches = list(plan.batches)
        self._pauses = [SILENT_SECONDS * share for share in (1 / 8, 1 / 4, 5 / 8)]
        self._connecting: set[int] = set()
        self._knocked_at = 0.0

    @property
    def silent(self) -> list[int]:
        """Return the ports that accept connections but have not responded."""
        return sorted(self._listening - self.beacons.keys())

    @property
    def is_reachable(self) -> bool:
        """Return whether the host has responded at all, if only that a port is closed."""
        is_refused = any(each.errno == errno.ECONNREFUSED for each in self.closed.values())
        return bool(self.beacons or self._listening or is_refused)

    def beacon_at(self, port: int, now: float) -> Beacon | None:
        """Return a port's response, with the age that its member has reached since."""
        beacon = self.beacons.get(port)
        if beacon is None or not beacon.established_ms:
            return beacon
        elapsed_ms = int(1000 * (now - self._received_at[port]))
        return beacon._replace(established_ms=beacon.established_ms + elapsed_ms)

    def on_beacon(self, port: int, beacon: Beacon, now: float) -> None:
        """Handle a response."""
        self.beacons[port], self._received_at[port] = beacon, now
        self.is_found |= self._is_wanted(port, beacon)
        if self.is_found or (self._plan.listening and not self.silent):
            self.phase = Phase.DONE

    def on_connect(self, port: int, error: OSError | None) -> None:
        """Handle the end of a connection attempt."""
        self._connecting.discard(port)
        if error is None:
            self._listening.add(port)
        else:
            self.closed[port] = error

    def advance(self, now: float) -> tuple[Sequence[int], Sequence[int]]:
        """Go on if the current wait is over. Return the ports to query, and those to connect to."""
        is_connected = self.phase in (Phase.KNOCKING, Phase.SCANNING) and not self._connecting
        if self.phase is Phase.DONE or not (is_connected or now >= self.deadline):
            return (), ()
        if self._batches:
            self.deadline = now + RESPONSE_SECONDS
            return self._batches.pop(0), ()
        known = {*self.beacons, *self._listening, *self.closed, *self._connecting}
        unknown = [port for port in self._plan.connect if port not in known]
        if unknown and self.phase is Phase.QUERYING:
            self._knocked_at = now
            return (), self._connect(Phase.KNOCKING, unknown[:1], now + self._timeout)
        if unknown and self.phase is Phase.KNOCKING and self.is_reachable:
            # A firewall may drop these attempts, so wait only as long as the first one took.
            seconds = min(now - self._knocked_at, 1.0) + SILENT_SECONDS / 8
            return (), self._connect(Phase.SCANNING, unknown, now + seconds)
        return self._listen(now), ()

    def _connect(self, phase: Phase, ports: list[int], deadline: float) -> list[int]:
        self.phase, self.deadline, self._connecting = phase, deadline, set(ports)
        return ports

    def _listen(self, now: float) -> Sequence[int]:
        # If the last of the checked ports is in use, later ones probably are too.
        is_crowded = {*self._plan.connect[1:][-1:]} & {*self._listening, *self.beacons}
        if not (self._pauses and (self.silent or self._plan.is_patient or is_crowded)):
            self.phase, self.deadline = Phase.DONE, now
            return ()
        is_repeat, self.phase = self.phase is Phase.LISTENING, Phase.LISTENING
        self.deadline = now + self._pauses.pop(0)
        return self.silent if is_repeat else ()
