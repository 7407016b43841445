"""One search of a place: a survey, and then joins through the processes that it has found.

Only processes that claim to be of this cluster, and those that may be older members, are dialled.
"""

from __future__ import annotations

import math
from enum import Enum, auto
from typing import TYPE_CHECKING, Final

from trio_gossip._model import seeds
from trio_gossip._model.errors import NameTakenError, PeerUnreachableError
from trio_gossip._model.events import JoinResult
from trio_gossip._model.failures import DialFailure
from trio_gossip.codec._beacon import Beacon, Kinship
from trio_gossip.services._finding.place import Place, Setback, setback_of
from trio_gossip.services._finding.survey import Plan, Survey

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.services._finding.peers import Peers

DIALS_MAX: Final = 3
"""Maximum number of processes that one search fails to join. The next round tries others."""

STRANGER_DIAL_SECONDS: Final = 1.0
"""Seconds for which a join waits for a silent process that no signpost of this cluster has named.
It is probably a paused process of another application. Later rounds dial it again.
"""


class Step(Enum):
    """The state of a search."""

    SURVEYING = auto()
    DIALLING = auto()
    """The processes that have responded are dialled, one at a time."""
    DIALLING_SILENT = auto()
    """Those that have not are dialled together, because some may never respond."""
    DIALLING_SELF = auto()
    """The seed has led only to this member, which is a successful join too."""
    DONE = auto()


class Search:
    """One search. Run its ``survey``, then call :meth:`advance` at first, after each dial, and at
    ``deadline``.

    Args:
        place: The place, which records what the search finds.
        peers: The known members.
        plan: The ports of the survey.
        is_join: Whether to exchange tables even with a known member, and to ignore pauses.
    """

    def __init__(self, place: Place, peers: Peers, plan: Plan, *, is_join: bool) -> None:
        self._place = place
        self._peers = peers
        self._is_join = is_join
        self.step = Step.SURVEYING
        self.survey = Survey(plan, self._is_enough)
        self.deadline = math.inf
        self._found: list[int] = []
        self._silent: list[int] = []
        self._own_port: int | None = None
        self._dialling: set[int] = set()
        self._results: list[JoinResult] = []

    def _is_enough(self, port: int, beacon: Beacon) -> bool:
        """Return whether a response ends the survey."""
        place = self._place
        peers = self._peers
        # An established member nearly always knows the others on its host. A later round follows
        # up on the ports that it does not account for, and has to hear each of them.
        if place.pending or not beacon.is_established_kin:
            return False
        is_ours = place.is_ours(port, beacon, is_named=peers.is_named)
        return is_ours and peers.name_of(beacon) != peers.table.local.name

    @property
    def _has_joined(self) -> bool:
        return any(each.joined for each in self._results)

    @property
    def _has_woken(self) -> bool:
        """Return whether a silent process has been joined."""
        return any(each.address and each.address.port in self._silent for each in self._results)

    @property
    def has_led_home(self) -> bool:
        """Return whether an address of no interface here has led to this member's own host."""
        peers = self._peers
        beacons = self.survey.beacons.values()
        is_home = self._has_joined or any(map(peers.name_of, beacons))
        return is_home and not (peers.remote or peers.is_own(self._place.host))

    @property
    def is_contradictory(self) -> bool:
        """Return whether a process has responded, but its port was closed for the dial.

        It may have ended in between, or a virtual address has led to two different hosts.
        """
        failures = [getattr(each.error, "failure", None) for each in self._results]
        return DialFailure.REFUSED in failures and not self._has_joined

    def advance(self, now: float) -> list[int]:
        """Go on as far as possible, and return the ports to dial."""
        if self.step is Step.SURVEYING:
            self._read_survey(now)
        if self.step is Step.DIALLING_SILENT and (self._has_woken or now >= self.deadline):
            self._dialling.clear()
            self.deadline = math.inf
        ports: list[int] = []
        while not (self._dialling or self.step is Step.DONE):
            ports = [port for port in self._next_ports(now) if self._start_dial(port, now)]
        return ports

    def _read_survey(self, now: float) -> None:
        place = self._place
        survey = self.survey
        is_named = self._peers.is_named
        # The response of this very host at a virtual address says nothing about the others there.
        names = {port: self._peers.name_of(beacon) for port, beacon in survey.beacons.items()}
        beacons = {p: b for p, b in survey.beacons.items() if not self._is_astray(names[p])}
        place.record_survey(beacons, survey.silent, survey.closed, now)
        place.prober.record(survey)
        is_named_silent = not set(survey.signposted.values()).isdisjoint(survey.silent)
        place.has_busy_member = survey.has_silent_signpost or is_named_silent
        found = {p: b for p, b in survey.beacons.items() if place.is_ours(p, b, is_named=is_named)}
        # Established members come first: they know the others, and their refusal counts.
        self._found = sorted(
            found, key=lambda p: (-found[p].kinship, not found[p].established_ms, p)
        )
        self.step = Step.DIALLING

    def _is_astray(self, name: str | None) -> bool:
        return name is not None and not self._peers.belongs_at(self._place, name)

    def _next_ports(self, now: float) -> list[int]:
        if self._found:
            return [port] if self._wants(port := self._found.pop(0), now) else []
        if self.step is Step.DIALLING:
            survey = self.survey
            self.step = Step.DIALLING_SILENT
            self._silent = [port for port in survey.silent if self._wants_silent(port)]
            is_named = not set(survey.signposted.values()).isdisjoint(self._silent)
            if self._is_join and self._silent and survey.has_read_signposts and not is_named:
                self.deadline = now + STRANGER_DIAL_SECONDS
            return self._silent
        self.deadline = math.inf
        is_last = self.step is Step.DIALLING_SELF or self._results or not self._is_join
        if self._own_port is not None and self._place.is_seed and not is_last:
            self.step = Step.DIALLING_SELF
            return [self._own_port]
        self.step = Step.DONE
        # A silent process that rejects a dial may just have woken up, and responds next time.
        self._place.is_unsure = bool(self._results) and setback_of(self._best().error).is_rejection
        return []

    def _wants(self, port: int, now: float) -> bool:
        """Return whether to dial a process of this cluster, and record it if not."""
        place = self._place
        beacon = self.survey.beacons[port]
        name = self._peers.name_of(beacon)
        if name == self._peers.table.local.name:
            self._own_port = port
        elif name is not None and (self._has_joined or not self._is_join):
            self._record_joined(port, beacon, now)
        elif sum(not each.joined for each in self._results) >= DIALS_MAX:
            place.unanswered.add(port)
        else:  # a member without a name adopts the first, which rules out all others
            return beacon.kinship is Kinship.SAME or self._peers.is_named or not self._has_joined
        return False

    def _wants_silent(self, port: int) -> bool:
        """Return whether to dial a silent port: its member may be older, or UDP be blocked."""
        place = self._place
        if self._peers.is_member_at(place, port) and (self._results or not self._is_join):
            place.record_joined(port)
            return False
        # If the survey has ended early, the process has had no time to respond.
        is_member = port in (*place.ports[: seeds.NEAR_PORTS], *self.survey.signposted.values())
        return is_member and place.dials_silent and not self.survey.is_found

    def _start_dial(self, port: int, now: float) -> bool:
        beacon = self.survey.beacons.get(port)
        if not (self._is_join or self._place.may_dial(port, beacon, now)):
            return False
        if beacon is not None and self.step is Step.DIALLING:
            self._place.record_attempt(port, beacon, now, is_named=self._peers.is_named)
        self._dialling.add(port)
        return True

    def on_dial(self, port: int, result: JoinResult, now: float) -> None:
        """Handle the end of a dial."""
        self._dialling.discard(port)
        # With the age from before the dial, each of two members that started close together would
        # take the other for the younger one, and neither would give way.
        place = self._place
        beacon = self.survey.beacon_at(port, now)
        if self.step is not Step.DIALLING_SELF and result.joined:
            self._record_joined(port, beacon, now)
        elif self.step is not Step.DIALLING_SELF:
            place.record_failure(port, beacon, result.error, now, is_named=self._peers.is_named)
        if setback_of(result.error) is not Setback.OTHER_CLUSTER:
            self._results.append(result)

    def _record_joined(self, port: int, beacon: Beacon | None, now: float) -> None:
        place = self._place
        name = beacon and self._peers.name_of(beacon)
        if beacon is not None and name is not None and beacon.wait_seconds:
            place.wait_until = max(place.wait_until, now + beacon.wait_seconds)
        # At a virtual address, the dial may have reached another process than the query did.
        if beacon is None or self._peers.belongs_at(place, name):
            place.record_joined(port, name)

    def _best(self) -> JoinResult:
        return min(
            self._results, key=lambda r: (not isinstance(r.error, NameTakenError), not r.joined)
        )

    def result(self, describe: Callable[[OSError], str]) -> JoinResult:
        """Return the most telling result, given a function that words a failed connection."""
        if self._results:
            return self._best()
        host = self._place.host
        survey = self.survey
        reason = "timed out"
        if strangers := len({*survey.beacons, *survey.silent} - {self._own_port}):
            reason = f"no member of this cluster responds there (other processes: {strangers})"
        elif error := survey.closed.get(self._place.ports[0]):
            reason = describe(error)
        return JoinResult(host, error=PeerUnreachableError(f"{host}: {reason}"))
