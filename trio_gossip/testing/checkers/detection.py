"""Whose silence is found, how soon, and who is never blamed."""
# ruff: noqa: D102 - the hooks are described in Observer and Checker

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.events import Event, MemberFailed
from trio_gossip._model.failures import Evidence
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Alive, IndirectPing
from trio_gossip.testing.checkers.base import Checker, News, Row
from trio_gossip.testing.checkers.expected import (
    TRANSMISSIONS,
    Pace,
    attempt_seconds,
    back_seconds,
    detection_probes,
    graded_longest,
    known_seconds,
)
from trio_gossip.testing.checkers.incarnations import HeldAgainst
from trio_gossip.testing.checkers.inside import (
    active_of,
    asks_whether_it_is_back,
    counts,
    holds_lifeline,
    weighs,
)

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip._model.config.settings import Config
    from trio_gossip.testing.simulation.fault_log import FaultRecord
    from trio_gossip.testing.simulation.process import Process
    from trio_gossip.testing.simulation.simulation import Simulation


def _is_alone(simulation: Simulation, process: Process) -> bool:
    return 2 * active_of(process) < len(simulation.processes)


class _Wronged(HeldAgainst):
    """Told of each verdict on a member that runs, and of no former life of it.

    But not where packets are told on too seldom to be heard (``retransmit_mult``), nor by or of a
    member that counts less than half of those that run: its join failed.
    """

    def event(self, process: Process, event: Event) -> None:
        if type(event) is not MemberFailed:
            return
        subject = self.simulation.processes.get(event.member.name)
        if (
            subject is None
            or subject.engine.local.state is not MemberState.ALIVE
            or self.ledger.lives_at(subject.name, event.member.incarnation) != [subject]
        ):
            self.right()
        elif process.config.retransmit_mult >= TRANSMISSIONS and not (
            _is_alone(self.simulation, process) or _is_alone(self.simulation, subject)
        ):
            self.wronged(process, event)

    def right(self) -> None:
        """A verdict was right."""

    def wronged(self, process: Process, event: MemberFailed) -> None:
        """A process has declared a member failed that runs."""


class NoFalseFailure(_Wronged):
    """A member that runs is not declared failed (Lifeguard section III).

    Mild faults are no excuse: packet loss up to a tenth, duplication, reordering, short pauses. Not
    judged when the member, the observer or one of the accusers is excused (a member that is cut off
    or was paused for long accuses others wrongly), nor when the accusation is of a former life or
    of an incarnation that two lives had. Nor with the local preset, whose two transmissions are
    made for a network that loses nothing: a refutation may miss somebody. Nor when the observer or
    the member counts less than half of those that run: its join failed. Such an observer has nobody
    to ask for help. Such a member has nobody to tell that it lives, and may answer strangers with
    no more bytes than they sent, less than a refutation takes.

    Nor when it was taken for a refusal of the member's kernel, and the network has refused streams
    in the name of others: with that, a member of which nothing is heard for half a second is gone.
    """

    def begin(self) -> None:
        super().begin()
        self._refused: dict[tuple[str, int], None] = {}
        """Members that were taken for refused by false refusals: others are only told that it is
        dead."""

    def right(self) -> None:
        self.ok()

    def wronged(self, process: Process, event: MemberFailed) -> None:
        member = event.member
        life = (member.name, member.incarnation)
        if event.evidence is Evidence.REFUSED and self.simulation.injected["dial_refuse"]:
            self._refused[life] = None
        if life in self._refused:
            return
        covers = self.simulation.excuses.covers
        if any(map(covers, (member.name, process.name, *event.accusers))):
            return
        self.wrong(
            f"{process.name} declared {member.name} failed, which runs:"
            f" {event.reason}, accused by {', '.join(event.accusers)}"
        )


class DetectionBound(Checker):
    """A member that is gone is declared failed (or left) by each process that counts it, within
    ``2 (N - 1) + 4`` of its healthy probe intervals and the longest suspicion.

    Even alone, whatever is lost or cut: it meets every member within two walks (SWIM section
    4.3), an unhealthy process takes score + 1 as long for each (Lifeguard), four intervals are
    slack, and nobody may confirm. N is the most members that the process has counted. Begins
    anew when late news makes the member alive again; ends when the process leaves.
    """

    def begin(self) -> None:
        self._pace = Pace()
        self._waiting: dict[str, dict[Process, tuple[float, float]]] = {}

    def started(self, process: Process) -> None:
        self._waiting.pop(process.name, None)

    def ended(self, process: Process, how: str) -> None:
        for waiting in self._waiting.values():
            waiting.pop(process, None)
        for observer in self.simulation.processes.values():
            row = observer.engine.member(process.name)
            if row is not None and row.is_active:
                self._wait(observer, process.name)

    def _wait(self, observer: Process, name: str) -> None:
        begun = (self._pace.intervals(observer), self.simulation.now)
        self._waiting.setdefault(name, {})[observer] = begun

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        if name in self.simulation.processes or name == process.name:
            return
        waiting = self._waiting.get(name, {})
        if after is None or not after.is_active:
            if waiting.pop(process, None) is not None:
                self.ok()
        elif after.state is MemberState.ALIVE and self._has_lived(name):
            self._wait(process, name)

    def _has_lived(self, name: str) -> bool:
        return any(grave.name == name for grave in self.simulation.graves)

    def tick(self) -> None:
        self._pace.step(self.simulation)
        for name, waiting in self._waiting.items():
            late = [each for each in waiting.items() if self._is_late(*each)]
            for observer, (_, began) in late:
                del waiting[observer]
                if not observer.engine.is_leaving:
                    row = observer.engine.member(name)
                    self.wrong(f"{observer.name} holds {row} since t={began:.3f}, which is gone")

    def _is_late(self, observer: Process, begun: tuple[float, float]) -> bool:
        bound = detection_probes(observer.config, self._pace.peak(observer))
        return observer.engine.is_leaving or self._pace.intervals(observer) - begun[0] > bound


SHARE: Final = 0.9
"""Of a floor for which a silence is forgiven for sure: the rest is for the refutation."""

BREATH: Final = 3.0
"""Seconds between two outages of a member, below which they are one: it has to be heard between."""

OUTAGES: Final = ("paused", "cut off")
"""What may befall a member without its being declared failed, if it is short."""

NEWCOMER_SECONDS: Final = 5.0
"""After its start a member is a newcomer, whom not all know."""


class OutagesForgiven(_Wronged):
    """A process that stands still for less than ``floor_stalled``, and a member that the network
    cuts off from all others for less than ``floor_silent``, are not declared failed, nor do they
    declare anybody failed, in a cluster to which nothing else happens (the promise of each
    profile). By nine tenths of these: the rest is for the refutation.

    Without streams or their evidence a process that stands still is like a silent one. Several
    outages of one member are one if it had less than ``BREATH`` seconds between them. Not judged
    where packets are told on too seldom to be heard (``retransmit_mult``), by or of a member that
    counts less than half of the members, once strangers have spoken, nor of former lives.
    """

    def finish(self) -> None:
        if any(blow.what in OUTAGES for blow in self.simulation.befallen.since(0.0)):
            self.ok()

    def wronged(self, process: Process, event: MemberFailed) -> None:
        if not weighs(process) or self.strangers_spoke:
            return
        config, now = process.config, self.simulation.now
        horizon = graded_longest(config) + config.quiet + 4 * attempt_seconds(config)
        outage = _single(list(self.simulation.befallen.since(now - horizon)), now)
        if outage is None:
            return
        forgiven = SHARE * _forgiven(config, outage.what)
        lasted = outage.ended - outage.began
        if lasted <= forgiven:
            self.wrong(
                f"{process.name} declared {event.member.name} failed, as {outage.name} was"
                f" {outage.what} for {lasted:.2f} s from t={outage.began:.2f}"
            )
        else:
            self.ok()


def _single(blows: list[FaultRecord], now: float) -> FaultRecord | None:
    """The one outage of a single member that all of it amounts to, the longest one; or None."""
    found: list[FaultRecord] = []
    for blow in sorted(blows, key=lambda blow: blow.began):
        if blow.what not in OUTAGES or (found and found[0].name != blow.name):
            return None
        ended = min(blow.ended, now)
        last = found[-1] if found else None
        if last is not None and blow.began - last.ended < BREATH:
            last.ended = max(last.ended, ended)
            last.what = "cut off" if "cut off" in (last.what, blow.what) else "paused"
        else:
            found.append(attrs.evolve(blow, ended=ended))
    return max(found, key=lambda blow: blow.ended - blow.began, default=None)


def _forgiven(config: Config, what: str) -> float:
    sees = config.stream_pings and config.kernel_evidence and config.stream_ping_filter is None
    return config.floor_stalled if what == "paused" and sees else config.floor_silent


@attrs.define
class _Gone:
    process: Process
    at: float
    host: bool
    watchers: list[Process]
    seconds: float
    """In which all have to know."""
    known: dict[Process, float] = attrs.Factory(dict["Process", float])


class GoneIsKnown(Checker):
    """In a cluster to which nothing else happens all know within half a second that a process was
    killed to which somebody held a lifeline. Without one they know it after two ring intervals, the
    timeouts of one attempt, ``floor_refused`` and a moment for the news; and that a host is gone
    after the same with ``floor_silent``, which goes for a killed process as well where streams or
    their evidence are not used (``docs/detector_rules``).

    Judged where a ring is kept, and three members or more were there for some seconds; of members
    that ran all that time. Seconds are virtual, since nothing stands still.
    """

    def begin(self) -> None:
        self._gone: list[_Gone] = []

    def ended(self, process: Process, how: str) -> None:
        simulation = self.simulation
        watchers = [
            other
            for other in simulation.processes.values()
            if counts(other, process.name)
            and weighs(other)
            and other.config.ring_interval is not None
            and simulation.now - other.started_at > NEWCOMER_SECONDS
        ]
        if how != "crash" or len(watchers) < 2 or self.strangers_spoke or process.engine.is_leaving:
            return
        if simulation.now - process.started_at <= NEWCOMER_SECONDS:
            return
        blows = list(simulation.befallen.since(simulation.now - NEWCOMER_SECONDS))
        if [blow.name for blow in blows] != [process.name]:
            return
        host = blows[0].what == "host gone"
        held = any(holds_lifeline(other, process.name) for other in watchers)
        seconds = known_seconds(watchers[0].config, host=host, held=held)
        self._gone.append(_Gone(process, simulation.now, host, watchers, seconds))

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        if self._gone and (after is None or not after.is_active):
            for gone in self._gone:
                if gone.process.name == name:
                    gone.known[process] = self.simulation.now - gone.at

    def started(self, process: Process) -> None:
        self._gone = [
            gone
            for gone in self._gone
            if gone.process.address != process.address and gone.process.name != process.name
        ]

    def tick(self) -> None:
        simulation = self.simulation
        for gone in list(self._gone):
            blows = simulation.befallen.since(gone.at)
            others = any(blow.name != gone.process.name for blow in blows)
            # A member that says goodbye meanwhile, and comes back, was away.
            gone.watchers = [other for other in gone.watchers if not other.engine.is_leaving]
            if others or self.strangers_spoke or not gone.watchers:
                self._gone.remove(gone)
            elif simulation.now - gone.at > gone.seconds:
                self._gone.remove(gone)
                late = [
                    other.name
                    for other in gone.watchers
                    if other.running and gone.known.get(other, math.inf) > gone.seconds
                ]
                if late:
                    what = "whose host is gone" if gone.host else "which was killed"
                    self.wrong(
                        f"{', '.join(late)} counted {gone.process.name}, {what} at"
                        f" t={gone.at:.2f}, for more than {gone.seconds:.2f} s"
                    )
                else:
                    self.ok()


class BuriedComesBack(Checker):
    """A member that most others wrongly hold failed is counted by all of them again within two
    probe intervals, an attempt and a moment for the news, once nothing hinders it any more: wrong
    verdicts must cost little. It asks somebody in each interval, who tells it.

    Judged by virtual seconds without any fault, of members that count more than half of those that
    run, and where all who judge it have run for some seconds; not once strangers have spoken.
    """

    def begin(self) -> None:
        self._since: dict[Process, float] = {}
        self._buried: dict[Process, None] = {}

    def ended(self, process: Process, how: str) -> None:
        self._since.clear()

    def tick(self) -> None:
        simulation = self.simulation
        now = simulation.now
        self._come_back()
        if self.strangers_spoke or any(True for _ in simulation.befallen.since(now - 1.0)):
            self._since.clear()
            return
        running = list(simulation.processes.values())
        if any(now - other.started_at < NEWCOMER_SECONDS for other in running):
            self._since.clear()
            return
        for subject in running:
            if not weighs(subject) or subject.engine.is_leaving or _is_alone(simulation, subject):
                self._since.pop(subject, None)
                continue
            buriers = [other for other in running if _buries(other, subject)]
            since = self._since.get(subject)
            if since is None:
                if 2 * len(buriers) > len(running):
                    self._since[subject] = now
            elif not buriers:
                del self._since[subject]
            elif now - since > back_seconds(subject.config):
                names = ", ".join(other.name for other in buriers)
                self.wrong(f"{names} hold {subject.name} failed for {now - since:.1f} s of peace")
                del self._since[subject]

    def _come_back(self) -> None:
        """Count those who are back, also those who were so fast that nothing had to be judged."""
        running = list(self.simulation.processes.values())
        for subject in running:
            buriers = sum(_buries(other, subject) for other in running)
            if 2 * buriers > len(running) and weighs(subject):
                self._buried[subject] = None
            elif not buriers and subject in self._buried:
                del self._buried[subject]
                self.ok()


def _buries(process: Process, subject: Process) -> bool:
    row = process.engine.member(subject.name)
    return process is not subject and row is not None and row.state is MemberState.FAILED


WINDOW: Final = 8.0
"""Probe intervals over which the rate of probes is measured."""

TAKEOVER_PINGS: Final = 3
"""Pings of an old address when a name has moved."""

RETURN_PINGS: Final = 4
"""Pings of an address at which a buried name is said to live."""


@attrs.define
class _Window:
    began: float
    healthy: float
    tokens: int
    pings: int = 0
    excess: int = 0
    alone: bool = False


class ProbeRate(Checker):
    """A process starts one probe each probe interval (SWIM section 4): never more, but for one that
    makes up for a long round; and, being healthy, hardly less.

    Counted are pings in windows of eight intervals. Those for others (one for each request), of the
    application (one for each command) and of addresses that a name has left, or is said to have
    (three for each row that changed, or is not where its member is), may come on top. So may those
    of an address at which somebody buried is said to be back, up to four for each of them: when
    nobody is there, no row ever changes. Two less than one in two healthy intervals is too few.
    The detector that weighs evidence is not judged.
    """

    def begin(self) -> None:
        self._pace = Pace()
        self._windows: dict[Process, _Window] = {}

    def ping_sent(self, process: Process, address: Address) -> None:
        window = self._windows.get(process)
        if window is not None:
            window.pings += 1
            window.excess += asks_whether_it_is_back(process, address, RETURN_PINGS)

    def request_arrived(self, process: Process, request: IndirectPing, source: Address) -> None:
        window = self._windows.get(process)
        if window is not None:
            window.excess += 1

    def changed(self, process: Process, name: str, before: Row, after: Row) -> None:
        window = self._windows.get(process)
        if window is not None:
            window.excess += TAKEOVER_PINGS

    def news_arrived(self, process: Process, news: News, data: bytes, source: Address) -> None:
        window = self._windows.get(process)
        if window is not None:
            for message in news:
                if isinstance(message, Alive):
                    row = process.engine.member(message.name)
                    if row is not None and row.address != message.address:
                        window.excess += TAKEOVER_PINGS

    def tick(self) -> None:
        self._pace.step(self.simulation)
        for process in self.simulation.processes.values():
            if weighs(process):
                continue
            if process.engine.is_leaving:
                self._windows.pop(process, None)  # it may come back, and begin anew
                continue
            window = self._windows.get(process)
            if window is None:
                self._begin(process)
                continue
            window.alone |= active_of(process) < 2
            intervals = (process.engine.time - window.began) / process.config.probe_interval
            if intervals >= WINDOW:
                self._judge(process, window, intervals)
                self._begin(process)

    def _begin(self, process: Process) -> None:
        self._windows[process] = _Window(
            process.engine.time,
            self._pace.intervals(process),
            process.tokens,
            alone=active_of(process) < 2,
        )

    def _judge(self, process: Process, window: _Window, intervals: float) -> None:
        moved = TAKEOVER_PINGS * self._moved(process)
        most = intervals + 2 + window.excess + process.tokens - window.tokens + moved
        healthy = self._pace.intervals(process) - window.healthy
        least = 0.0 if window.alone else healthy / 2 - 2
        if not least <= window.pings <= most:
            self.wrong(
                f"{process.name} sent {window.pings} pings in {intervals:.1f} intervals, of which"
                f" {healthy:.1f} healthy; not {least:.1f} to {most:.1f}"
            )
        elif not window.alone:
            self.ok()

    def _moved(self, process: Process) -> int:
        """Members of which a process holds an address at which they are no more."""
        running = self.simulation.processes
        return sum(
            member.name in running and running[member.name].address != member.address
            for member in process.engine.members()
        )
