"""A survey finds out which processes listen on a host, and whose they are.

It queries ports with beacons, and connects to some. The kernel accepts a connection even for a busy
process, so that tells a silent process from a closed port. A *signpost* is a port at which a member
tells its own port. One that is open but silent shows that this cluster has a busy process there.

A survey takes these steps, and ends as soon as a wanted process responds:

1. It queries the most likely ports, in *batches*.
2. It *knocks*: a single connection attempt shows whether the host is up. If not, it skips step 3,
   so that a name with many stale addresses does not use up the program's file descriptors.
3. It scans further ports, in *waves*.
4. It queries the ports again that are open but *silent*.
5. It waits for a signpost that is open but silent.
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
Its process may be paused, may get no datagrams, or may be another program.
"""


class SurveyPlan(NamedTuple):
    """The ports for each step of a survey, and how long it waits.

    Attributes:
        timeout: Seconds to wait for a host that does not respond, or for a silent signpost.
        batches: The ports to query first, one batch after the other.
        knock: The port to connect to next, unless it has responded.
        waves: The ports to scan then, one wave after the other.
        connect_ports: The ports that a wave probes by connecting. It queries the others.
        signposts: The signposts among ``connect_ports``.
        member_ports: The ports that a member may have, in the order in which members take them.
        is_thorough: Whether further waves scan the ``member_ports`` between and just beyond those
            in use, or all of them if a signpost is silent.
        known_open: Ports that are known beforehand to accept connections.
        known_closed: Ports that are known beforehand to accept none.
        awaits_late_beacons: Whether to wait ``SILENT_SECONDS`` for responses even if no port is
            known to be open. On a slow network, they take longer than ``RESPONSE_SECONDS``.
    """

    timeout: float = 0.0
    batches: Sequence[Sequence[int]] = ()
    knock: int | None = None
    waves: Sequence[Sequence[int]] = ()
    connect_ports: Collection[int] = ()
    signposts: Collection[int] = ()
    member_ports: Sequence[int] = ()
    is_thorough: bool = False
    known_open: Collection[int] = ()
    known_closed: Collection[int] = ()
    awaits_late_beacons: bool = False


class SurveyPhase(Enum):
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
        is_wanted: Judges the response from a port.

    Attributes:
        beacons: The responses, by port.
        closed: The ports that accept no connections, each with the error.
        signposted: The port that each signpost has named.
        is_found: Whether a wanted process has responded.
    """

    def __init__(self, plan: SurveyPlan, is_wanted: Callable[[int, Beacon], bool]) -> None:
        self.plan = plan
        self._is_wanted = is_wanted
        has_probes = plan.batches or plan.knock or plan.waves
        self.phase = SurveyPhase.QUERYING if has_probes else SurveyPhase.DONE
        self.beacons: dict[int, Beacon] = {}
        self.closed: dict[int, OSError] = dict.fromkeys(plan.known_closed, ConnectionRefusedError())
        self.signposted: dict[int, int] = {}
        self.is_found = False

        self._batches = list(plan.batches)
        self._waves = list(plan.waves)
        self._pauses = _listening_pauses()
        self._probed = {*plan.known_open, *plan.known_closed}
        self._open_ports = set(plan.known_open)
        self._open_signposts: set[int] = set()
        self._newly_open: list[int] = []
        """Ports that have just turned out to be open, and are queried at once."""
        self._connecting: set[int] = set()
        """The current step's connection attempts without a result. A signpost's is its response."""
        self._received_at: dict[int, float] = {}

        self._began_at = -math.inf
        self._responses_until = -math.inf
        """Until when the current step waits for beacons."""
        self._connections_until = -math.inf
        """Until when it waits for connection attempts, or for a silent signpost."""
        self._round_trip = 0.0

    @property
    def deadline(self) -> float:
        """Return when the current phase ends, unless an input comes first."""
        awaits_signpost = self.phase is SurveyPhase.WAITING and self.has_silent_signpost
        if self._connecting or awaits_signpost:
            return max(self._responses_until, self._connections_until)
        return self._responses_until

    @property
    def silent(self) -> list[int]:
        """Return the ports that accept connections but have not responded."""
        return sorted(self._open_ports - self.beacons.keys())

    @property
    def has_silent_signpost(self) -> bool:
        """Return whether a process of this cluster seems to be there, but does not run."""
        return bool(self._open_signposts - self.signposted.keys() - self.closed.keys())

    @property
    def is_reachable(self) -> bool:
        """Return whether the host has responded at all, if only that a port is closed."""
        if self.beacons or self._open_ports or self._open_signposts:
            return True
        # Other errors, such as that of a missing route, need not come from the host.
        return any(error.errno == errno.ECONNREFUSED for error in self.closed.values())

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
        self.beacons[port] = beacon
        self._received_at[port] = now
        if self._is_wanted(port, beacon):
            self.is_found = True
        # A thorough plan that knows open ports beforehand has tested all ports of the own host. So
        # once these have responded, there is no further process to find.
        knows_all_processes = self.plan.known_open and self.plan.is_thorough
        # A signpost that is only half read, even this member's own, would look like a busy process.
        # One that is slower than its wave still does, which causes a warning.
        awaits_response = self.silent or self._connecting
        if self.is_found or (knows_all_processes and not awaits_response):
            self.phase = SurveyPhase.DONE

    def on_connect(self, port: int, error: OSError | None) -> None:
        """Handle a connection that has opened, or has failed."""
        if error is None and port in self.plan.signposts:
            self._open_signposts.add(port)
            return  # its response is still to come
        self._connecting.discard(port)
        if error is None:
            self._record_open(port)
        else:
            self.closed[port] = error

    def on_signpost(self, signpost: int, port: int) -> None:
        """Handle the port that a signpost has named."""
        self._connecting.discard(signpost)
        self.signposted[signpost] = port
        if port in self.plan.member_ports:  # any program may be listening on the signpost's port
            self._pauses = _listening_pauses()  # the named process gets the full time to respond
            self._record_open(port)

    def _record_open(self, port: int) -> None:
        self._open_ports.add(port)
        self.closed.pop(port, None)
        if port not in self.beacons:
            self._newly_open.append(port)

    # -- steps --------------------------------------------------------------------------

    def advance(self, now: float) -> Probes:
        """Take the next step if the current one is over, and return what to send."""
        if self._began_at == -math.inf:
            self._began_at = now
        # This comes before the deadline: the response may end the survey without further waiting.
        if self._newly_open:
            return self._query_newly_open(now)
        if self.phase is SurveyPhase.DONE or now < self.deadline:
            return Probes()

        if self._batches:
            return self._begin(SurveyPhase.QUERYING, Probes(query=self._batches.pop(0)), now)

        knock = self.plan.knock
        # The knock happens once, after the last batch. A beacon has already shown the host to be
        # up.
        if self.phase is SurveyPhase.QUERYING and knock is not None and knock not in self.beacons:
            probes = Probes(connect=[knock])
            return self._begin(SurveyPhase.KNOCKING, probes, now, self.plan.timeout)
        if self.phase is SurveyPhase.KNOCKING:  # `_scan` waits about this long for each wave
            # The kernel repeats a lost attempt after a second. So a longer knock shows loss, not
            # distance, and must not slow down every wave.
            self._round_trip = min(now - self._began_at, 1.0)

        if wave := self._take_wave():
            return self._scan(wave, now)

        self._connecting = set()  # the attempts that are left have had their time
        # Each turn of listening uses up one pause, so together they last `SILENT_SECONDS`.
        if self._pauses and (self.silent or self.plan.awaits_late_beacons):
            return self._listen(now)
        self._await_signpost_or_end(now)
        return Probes()

    def _query_newly_open(self, now: float) -> Probes:
        """Query the ports that have just turned out to be open, as a part of the current step."""
        ports = self._newly_open
        self._newly_open = []
        self._probed.update(ports)
        self._responses_until = max(self._responses_until, now + RESPONSE_SECONDS)
        return Probes(query=ports)

    def _begin(
        self, phase: SurveyPhase, probes: Probes, now: float, connect_seconds: float = 0.0
    ) -> Probes:
        """Begin a step that sends ``probes``, and return them."""
        self.phase = phase
        self._connecting = set(probes.connect)
        self._responses_until = now + RESPONSE_SECONDS if probes.query else now
        self._connections_until = now + connect_seconds
        self._probed.update(probes.query, probes.connect)
        return probes

    def _scan(self, wave: Sequence[int], now: float) -> Probes:
        connect = [port for port in wave if port in self.plan.connect_ports]
        query = [port for port in wave if port not in connect]
        # A firewall may drop these attempts, so wait only about as long as the knock took.
        connect_seconds = self._round_trip + SILENT_SECONDS / 8
        return self._begin(SurveyPhase.SCANNING, Probes(query, connect), now, connect_seconds)

    def _take_wave(self) -> list[int]:
        """Return the ports to scan next, or none if the scan is over."""
        # A host that has ignored the first probes is taken to be down; see step 2 at the top. A
        # plan may also begin with a wave, and then the silence so far means nothing.
        has_tried_host = self.plan.knock or self.plan.batches
        if has_tried_host and not self.is_reachable:
            return []
        while self._waves:
            if wave := self._unprobed(self._waves.pop(0)):
                return wave
        if not self.plan.is_thorough:
            return []

        ports = self.plan.member_ports
        if self.has_silent_signpost:  # this cluster is there, but does not say on which port
            return self._unprobed(ports)
        # A process takes the first free port, so a reload at most doubles the range in use.
        used = {*self._open_ports, *self.beacons}
        used_range = max((count for count, port in enumerate(ports, 1) if port in used), default=0)
        return self._unprobed(ports[: 2 * used_range])

    def _unprobed(self, ports: Iterable[int]) -> list[int]:
        return [port for port in ports if port not in self._probed]

    def _listen(self, now: float) -> Probes:
        """Query the silent ports and pause. At the first pause, they have just been queried."""
        is_first_pause = self.phase is not SurveyPhase.LISTENING
        self.phase = SurveyPhase.LISTENING
        self._responses_until = now + self._pauses.pop(0)
        return Probes() if is_first_pause else Probes(query=self.silent)

    def _await_signpost_or_end(self, now: float) -> None:
        """Give a paused process of this cluster the whole timeout, or else end the survey."""
        self._connections_until = self._began_at + self.plan.timeout
        if self.has_silent_signpost and now < self._connections_until:
            self.phase = SurveyPhase.WAITING
        else:
            self.phase = SurveyPhase.DONE


def _listening_pauses() -> list[float]:
    """Return the pauses after each query of a silent port, which add up to ``SILENT_SECONDS``."""
    return [SILENT_SECONDS * share for share in (1 / 8, 1 / 4, 5 / 8)]
