"""A survey finds out which processes listen on a host, and whose they are.

It queries ports with beacons, and connects to some. The kernel accepts a connection even for a busy
process, so that tells a silent process from a closed port. A *signpost* is a port at which a member
tells its own port. One that is open but silent shows that this cluster has a busy process there.
"""

from __future__ import annotations

import errno
import math
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Sequence

    from trio_gossip.codec._beacon import Beacon

RESPONSE_SECONDS: Final = 0.01
"""Seconds for which a survey waits for the responses to one batch of queries."""

SILENT_SECONDS: Final = 0.6
"""Seconds for which a survey keeps querying a port that accepts connections but does not respond.
Its process may be paused, may be an older member, or may be another program.
"""


class Plan(NamedTuple):
    """The steps of a survey. Each is taken only if the earlier ones have found no wanted process.

    Attributes:
        timeout: Seconds to wait for a host that does not respond, or for a silent signpost.
        batches: The ports to query first.
        knock: The port to connect to next, unless it has responded.
        waves: The ports to probe then, unless the host has ignored all of that.
        connected: The ports that are probed by connecting. The others are queried.
        signposts: The signposts among these.
        ports: The ports that a signpost may name. With ``is_thorough``, those between and just
            beyond the ones in use are probed last, and all of them if a signpost is silent.
        listening: Ports that are known to accept connections.
        closed: Ports that are known to accept none.
        is_patient: Whether to wait ``SILENT_SECONDS`` for ports of which nothing is known.
    """

    timeout: float = 0.0
    batches: Sequence[Sequence[int]] = ()
    knock: int | None = None
    waves: Sequence[Sequence[int]] = ()
    connected: Collection[int] = ()
    signposts: Collection[int] = ()
    ports: Sequence[int] = ()
    is_thorough: bool = False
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
    """A wave of queries and connection attempts is out."""
    LISTENING = auto()
    """Silent ports are queried again."""
    WAITING = auto()
    """Only a silent signpost is left."""
    DONE = auto()


class Probes(NamedTuple):
    """The ports to query, and those to connect to."""

    query: Sequence[int] = ()
    connect: Sequence[int] = ()


class Survey:
    """One survey. Call :meth:`advance` at first, after each input, and at ``deadline``.

    Args:
        plan: The ports.
        is_wanted: Judges the response from a port.

    Attributes:
        beacons: The responses, by port.
        closed: The ports that accept no connections, each with the error.
        signposted: The port that each signpost has named.
        is_found: Whether a wanted process has responded.
    """

    def __init__(self, plan: Plan, is_wanted: Callable[[int, Beacon], bool]) -> None:
        self.plan = plan
        self._is_wanted = is_wanted
        self.phase = Phase.QUERYING if plan.batches or plan.knock or plan.waves else Phase.DONE
        self.beacons: dict[int, Beacon] = {}
        self.closed: dict[int, OSError] = dict.fromkeys(plan.closed, ConnectionRefusedError())
        self.signposted: dict[int, int] = {}
        self.is_found = False
        self._listening = set(plan.listening)
        self._received_at: dict[int, float] = {}
        self._batches = list(plan.batches)
        self._waves = list(plan.waves)
        self._probed = {*plan.listening, *plan.closed}
        self._opened: list[int] = []
        """Ports that have just turned out to be open, and are queried at once."""
        self._connecting: set[int] = set()
        self._open_signposts: set[int] = set()
        self._pauses = _pauses()
        self._began = -math.inf
        self._earliest = -math.inf
        self._latest = -math.inf
        self._round_trip = 0.0

    @property
    def deadline(self) -> float:
        """Return when the current phase ends, unless an input comes first."""
        is_waiting = self.phase is Phase.WAITING and self.has_silent_signpost
        return max(self._earliest, self._latest if self._connecting or is_waiting else -math.inf)

    @property
    def silent(self) -> list[int]:
        """Return the ports that accept connections but have not responded."""
        return sorted(self._listening - self.beacons.keys())

    @property
    def has_silent_signpost(self) -> bool:
        """Return whether a process of this cluster seems to be there, but does not run."""
        return bool(self._open_signposts - self.signposted.keys() - self.closed.keys())

    @property
    def is_reachable(self) -> bool:
        """Return whether the host has responded at all, if only that a port is closed."""
        is_refused = any(each.errno == errno.ECONNREFUSED for each in self.closed.values())
        return bool(self.beacons or self._listening or self._open_signposts or is_refused)

    @property
    def has_read_signposts(self) -> bool:
        """Return whether the signposts were reached, so that they account for silent ports."""
        reached = {*self._open_signposts, *self.closed}
        return bool(self.plan.signposts) and reached.issuperset(self.plan.signposts)

    def beacon_at(self, port: int, now: float) -> Beacon | None:
        """Return a port's response, with the age that its member has reached since."""
        beacon = self.beacons.get(port)
        if beacon is None or not beacon.established_ms:
            return beacon
        elapsed_ms = int(1000 * (now - self._received_at[port]))
        return beacon._replace(established_ms=beacon.established_ms + elapsed_ms)

    # -- inputs -------------------------------------------------------------------------

    def on_beacon(self, port: int, beacon: Beacon, now: float) -> None:
        """Handle a response."""
        self.beacons[port], self._received_at[port] = beacon, now
        self.is_found |= self._is_wanted(port, beacon)
        if self.is_found or (self.plan.listening and self.plan.is_thorough and not self.silent):
            self.phase = Phase.DONE

    def on_connect(self, port: int, error: OSError | None) -> None:
        """Handle a connection that has opened, or has failed."""
        if error is None and port in self.plan.signposts:
            self._open_signposts.add(port)
            return  # its response is still to come
        self._connecting.discard(port)
        if error is None:
            self._open(port)
        else:
            self.closed[port] = error

    def on_signpost(self, signpost: int, port: int) -> None:
        """Handle the port that a signpost has named."""
        self._connecting.discard(signpost)
        self.signposted[signpost] = port
        if port in self.plan.ports:
            self._pauses = _pauses()
            self._open(port)

    def _open(self, port: int) -> None:
        self._listening.add(port)
        self.closed.pop(port, None)
        if port not in self.beacons:
            self._opened.append(port)

    # -- steps --------------------------------------------------------------------------

    def advance(self, now: float) -> Probes:
        """Go on if the current wait is over, and return what to send."""
        self._began = now if self._began == -math.inf else self._began
        if self._opened:
            ports, self._opened = self._opened, []
            self._probed.update(ports)
            self._earliest = max(self._earliest, now + RESPONSE_SECONDS)
            return Probes(ports)
        if self.phase is Phase.DONE or now < self.deadline:
            return Probes()
        if self._batches:
            return self._send(Phase.QUERYING, Probes(self._batches.pop(0)), now)
        knock = self.plan.knock
        if self.phase is Phase.QUERYING and knock is not None and knock not in self.beacons:
            return self._send(Phase.KNOCKING, Probes((), [knock]), now, self.plan.timeout)
        if self.phase is Phase.KNOCKING:
            self._round_trip = min(now - self._began, 1.0)
        if wave := self._next_wave():
            connect = [port for port in wave if port in self.plan.connected]
            probes = Probes([port for port in wave if port not in connect], connect)
            # A firewall may drop these attempts, so wait only about as long as the first one took.
            return self._send(Phase.SCANNING, probes, now, self._round_trip + SILENT_SECONDS / 8)
        return self._listen(now)

    def _send(self, phase: Phase, probes: Probes, now: float, seconds: float = 0.0) -> Probes:
        self.phase, self._connecting = phase, set(probes.connect)
        self._earliest = now + RESPONSE_SECONDS * bool(probes.query)
        self._latest = now + seconds
        self._probed.update(probes.query, probes.connect)
        return probes

    def _next_wave(self) -> list[int]:
        if (self.plan.knock or self.plan.batches) and not self.is_reachable:
            return []
        while self._waves:
            if wave := self._unprobed(self._waves.pop(0)):
                return wave
        if not self.plan.is_thorough:
            return []
        ports = self.plan.ports
        used = {*self._listening, *self.beacons}
        # A process takes the first free port, so a reload at most doubles the range in use.
        last = max((number for number, port in enumerate(ports, 1) if port in used), default=0)
        return self._unprobed(ports if self.has_silent_signpost else ports[: 2 * last])

    def _unprobed(self, ports: Iterable[int]) -> list[int]:
        return [port for port in ports if port not in self._probed]

    def _listen(self, now: float) -> Probes:
        is_repeat = self.phase is Phase.LISTENING
        self._connecting = set()
        if self._pauses and (self.silent or self.plan.is_patient):
            self.phase, self._earliest = Phase.LISTENING, now + self._pauses.pop(0)
            return Probes(self.silent if is_repeat else ())
        self._latest = self._began + self.plan.timeout
        is_waiting = self.has_silent_signpost and now < self._latest
        self.phase = Phase.WAITING if is_waiting else Phase.DONE
        return Probes()


def _pauses() -> list[float]:
    return [SILENT_SECONDS * share for share in (1 / 8, 1 / 4, 5 / 8)]
