"""One search of a place: a survey, and then joins through the processes that it has found.

Only processes that claim to be of this cluster, and those that may be older members, are dialled.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING, Final

from trio_gossip._model import seeds
from trio_gossip._model.errors import NameTakenError, PeerUnreachableError
from trio_gossip._model.events import JoinResult
from trio_gossip.codec._beacon import Beacon, Kinship
from trio_gossip.services._finding.place import Place, Setback, setback_of
from trio_gossip.services._finding.survey import Plan, Survey

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.services._finding.peers import Peers

DIALS_MAX: Final = 3
"""Maximum number of processes that one search fails to join. The next round tries others."""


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
    """One search. Run its ``survey``, then call :meth:`advance` at first and after each dial.

    Args:
        place: The place, which records what the search finds.
        peers: The known members.
        plan: The ports of the survey.
        timeout: Seconds to wait for a host that does not respond.
        is_join: Whether to exchange tables even with a known member, and to ignore pauses.
    """

    def __init__(
        self, place: Place, peers: Peers, plan: Plan, timeout: float, *, is_join: bool
    ) -> None:
        self._place, self._peers, self._is_join = place, peers, is_join
        self.step = Step.SURVEYING
        self.survey = Survey(plan, self._is_enough, timeout)
        self._found: list[int] = []
        self._own_port: int | None = None
        self._dialling: set[int] = set()
        self._results: list[JoinResult] = []

    def _is_enough(self, port: int, beacon: Beacon) -> bool:
        """Return whether a response ends the survey."""
        place, peers = self._place, self._peers
        # An established member nearly always knows the others on its host. A later round follows
        # up on the ports that it does not account for, and has to hear each of them.
        if place.pending or not beacon.is_established_kin:
            return False
        is_ours = place.is_ours(port, beacon, is_named=peers.is_named)
        return is_ours and peers.name_of(beacon) != peers.table.local.name

    @property
    def _has_joined(self) -> bool:
        return any(each.joined for each in self._results)

    def advance(self, now: float) -> list[int]:
        """Go on as far as possible, and return the ports to dial."""
        if self.step is Step.SURVEYING:
            self._read_survey(now)
        if self.step is Step.DIALLING_SILENT and self._has_joined:
            self._dialling.clear()
        ports: list[int] = []
        while not (self._dialling or self.step is Step.DONE):
            ports = [port for port in self._next_ports() if self._start_dial(port, now)]
        return ports

    def _read_survey(self, now: float) -> None:
        place, survey, is_named = self._place, self.survey, self._peers.is_named
        place.record_survey(survey.beacons, survey.silent, survey.closed, now)
        place.record_reachable(survey.is_reachable)
        found = {p: b for p, b in survey.beacons.items() if place.is_ours(p, b, is_named=is_named)}
        # Established members come first: they know the others, and their refusal counts.
        self._found = sorted(
            found, key=lambda p: (-found[p].kinship, not found[p].established_ms, p)
        )
        self.step = Step.DIALLING

    def _next_ports(self) -> list[int]:
        if self._found:
            return [port] if self._wants(port := self._found.pop(0)) else []
        if self.step is Step.DIALLING:
            self.step = Step.DIALLING_SILENT
            return [port for port in self.survey.silent if self._wants_silent(port)]
        is_last = self.step is Step.DIALLING_SELF or self._results or not self._is_join
        if self._own_port is not None and not is_last:
            self.step = Step.DIALLING_SELF
            return [self._own_port]
        self.step = Step.DONE
        # A silent process that rejects a dial may just have woken up, and responds next time.
        self._place.is_unsure = bool(self._results) and setback_of(self._best().error).is_rejection
        # A join does not wait long for a busy process, and a member's successor has a new port.
        if self._is_join or self._has_joined:
            self._place.search_all_again()
        return []

    def _wants(self, port: int) -> bool:
        """Return whether to dial a process of this cluster, and record it if not."""
        place, beacon = self._place, self.survey.beacons[port]
        name = self._peers.name_of(beacon)
        if name == self._peers.table.local.name:
            self._own_port = port
        elif name is not None and (self._has_joined or not self._is_join):
            place.record_joined(port, name)
        elif sum(not each.joined for each in self._results) >= DIALS_MAX:
            place.unanswered.add(port)
        else:  # a member without a name adopts the first, which rules out all others
            return beacon.kinship is Kinship.SAME or not self._has_joined
        return False

    def _wants_silent(self, port: int) -> bool:
        """Return whether to dial a silent port: its member may be older, or UDP be blocked."""
        place = self._place
        if self._peers.is_member_at(place, port) and (self._results or not self._is_join):
            place.record_joined(port)
            return False
        # If the survey has ended early, the process has had no time to respond.
        is_needless = self.survey.is_found or (self._is_join and self._has_joined)
        return port in place.ports[: seeds.NEAR_PORTS] and place.dials_silent and not is_needless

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
        place, beacon = self._place, self.survey.beacon_at(port, now)
        if self.step is not Step.DIALLING_SELF and result.joined:
            place.record_joined(port, beacon and self._peers.name_of(beacon))
        elif self.step is not Step.DIALLING_SELF:
            place.record_failure(port, beacon, result.error, now, is_named=self._peers.is_named)
        if setback_of(result.error) is not Setback.OTHER_CLUSTER:
            self._results.append(result)

    def _best(self) -> JoinResult:
        return min(
            self._results, key=lambda r: (not isinstance(r.error, NameTakenError), not r.joined)
        )

    def result(self, describe: Callable[[OSError], str]) -> JoinResult:
        """Return the most telling result, given a function that words a failed connection."""
        if self._results:
            return self._best()
        host, survey, reason = self._place.host, self.survey, "timed out"
        if strangers := len(survey.beacons) + len(survey.silent):
            reason = f"no member of this cluster responds there (other processes: {strangers})"
        elif error := survey.closed.get(self._place.ports[0]):
            reason = describe(error)
        return JoinResult(host, error=PeerUnreachableError(f"{host}: {reason}"))
