"""A cluster with one real process per member, and a log of the members' events."""

from __future__ import annotations

import math
import random
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager

import attrs
from common.harness import print_note
from common.processes import ENDED, Child, Children, Line

from detection.sides import Side

START_SECONDS = 60.0
START_SECONDS_EACH = 10.0
"""Additional start-up time per member: on a busy machine an interpreter takes seconds to start."""

STEP_SECONDS = 0.05

DIVERGENCE_CHARACTERS = 500
"""Maximum length of the description of diverging views in an error message."""

SUSPECTED = "member_suspected"
FAILED = "member_failed"
BACK = ("member_joined", "member_updated", "member_recovered")


@attrs.frozen
class Host:
    """A member's host: its IP address, and the command prefix that runs a program there."""

    address: str = "127.0.0.1"
    prefix: tuple[str, ...] = ()


@attrs.frozen
class MemberEvent:
    """An event that a member reported, timed by ``time.monotonic()``."""

    at: float
    observer: str
    kind: str
    subject: str
    meta: str


@attrs.define
class Exemption:
    """Suspicions or failures that an injected fault justifies. An empty name matches any member."""

    kinds: tuple[str, ...]
    subject: str
    observer: str
    since: float
    until: float = math.inf

    def covers(self, event: MemberEvent) -> bool:
        return (
            event.kind in self.kinds
            and self.since <= event.at <= self.until
            and self.subject in ("", event.subject)
            and self.observer in ("", event.observer)
        )


class Arena:
    """The cluster of one contender.

    Args:
        side: The implementation and profile to run.
        n: Number of members.
        seed: Seed for the choice of victims and delays.
        hosts: One host per member. If empty, all members run on loopback.
    """

    def __init__(
        self,
        side: Side,
        n: int,
        seed: int,
        hosts: Sequence[Host] = (),
    ) -> None:
        self.side = side
        self.names = [f"member-{number:03}" for number in range(n)]
        self.rng = random.Random(f"{seed} arena")
        self.children = Children()
        self.agents: dict[str, Child] = {}
        self.addresses: dict[str, str] = {}
        self.log: list[MemberEvent] = []
        self.exemptions: list[Exemption] = []
        self.views: dict[str, dict[str, str]] = {}
        """For each observer, the members that it sees and the metadata of their current process."""
        self.responses: dict[str, Line] = {}
        self._hosts = dict(zip(self.names, hosts, strict=True)) if hosts else {}
        self._launches: Counter[str] = Counter()

    # -- starting and stopping ----------------------------------------------------------

    def form(self) -> None:
        """Start all members, and wait until the cluster has converged.

        Raises:
            RuntimeError: The cluster did not converge in time.
        """
        first, *others = self.names
        self.launch(first)
        self.wait(lambda: first in self.addresses, "the first member listens")
        for name in others:
            self.launch(name)
        n = len(self.names)
        limit = START_SECONDS + n * START_SECONDS_EACH
        self.wait(self.is_converged, f"all {n} members see each other", limit)

    def launch(self, name: str, *, same_port: bool = True) -> str:
        """Start or restart a member, and return the metadata that identifies this process."""
        self._launches[name] += 1
        lifetime = f"life-{self._launches[name]}"
        known = [self.addresses[other] for other in self.agents if other in self.addresses]
        seeds = self.rng.sample(known, min(2, len(known)))
        host = self._hosts.get(name, Host())
        old = int(self.addresses.pop(name, ":0").rpartition(":")[2])
        port = old if same_port else 0
        command = self.side.command(name, host.address, port, seeds, lifetime)
        self.views[name] = {name: lifetime}
        self.agents[name] = self.children.start(name, [*host.prefix, *command])
        return lifetime

    def kill(self, name: str) -> float:
        """Kill a member with SIGKILL, and return the time of the signal."""
        at = time.monotonic()
        self.agents.pop(name).kill()
        self.views.pop(name)
        return at

    def signal(self, name: str, number: signal.Signals) -> float:
        """Send a signal to a member, and return the time of the signal."""
        at = time.monotonic()
        self.agents[name].process.send_signal(number)
        return at

    def close(self) -> None:
        """Kill all processes."""
        self.children.kill_all()

    # -- events -------------------------------------------------------------------------

    def pump(self, seconds: float) -> None:
        """Process the members' output for ``seconds``.

        Raises:
            RuntimeError: A member exited without being killed.
        """
        for child, line in self.children.read(seconds):
            if self.agents.get(child.name) is not child:
                continue  # remaining output of a killed process
            if ENDED in line:
                raise RuntimeError(f"{child.name} exited with code {child.process.wait()}")
            self._handle_line(child.name, line)

    def _handle_line(self, name: str, line: Line) -> None:
        if "done" in line:
            self.responses[name] = line
            return
        kind = line["event"]
        if kind == "started":
            self.addresses[name] = line["address"]
            return
        if kind == "lagged":
            raise RuntimeError(f"{name} missed {line['missed']} of its own events")
        event = MemberEvent(line["time"], name, kind, line["member"], line.get("meta", ""))
        self.log.append(event)
        view = self.views[name]
        if kind in BACK:
            view[event.subject] = event.meta
        elif kind != SUSPECTED:
            view.pop(event.subject, None)

    def wait(self, done: Callable[[], bool], what: str, seconds: float = START_SECONDS) -> None:
        """Process the members' output until ``done`` returns true.

        Raises:
            RuntimeError: The condition was not met in time.
        """
        end = time.monotonic() + seconds
        while not done():
            if time.monotonic() > end:
                raise RuntimeError(
                    f"{self.side.name}: timed out after {seconds:g} s"
                    f" waiting until {what}{self._describe_divergence()}"
                )
            self.pump(STEP_SECONDS)

    def _describe_divergence(self) -> str:
        """Describe how the views differ from the set of running members, for an error message."""
        up = set(self.agents)
        found = ""
        for name, view in self.views.items():
            lacks = sorted(up - set(view))
            more = sorted(set(view) - up)
            if lacks or more:
                found += f"; {name} lacks {', '.join(lacks) or 'nobody'}"
                found += f" and still sees {', '.join(more)}" if more else ""
        return found[:DIVERGENCE_CHARACTERS]

    def is_converged(self) -> bool:
        """Return whether every running member sees exactly the running members."""
        up = set(self.agents)
        return all(set(self.views[name]) == up for name in up)

    def fetch_statistics(self) -> dict[str, Line]:
        """Return the statistics of all members.

        Raises:
            RuntimeError: A member did not respond in time.
        """
        self.responses.clear()
        for child in self.agents.values():
            child.send_command("statistics")
        self.wait(lambda: len(self.responses) == len(self.agents), "all members respond")
        return dict(self.responses)

    # -- suspicions and failures --------------------------------------------------------

    def exempt(
        self, subject: str = "", observer: str = "", *, since: float, failures: bool = True
    ) -> Exemption:
        """Stop counting matching events as false positives. Set ``until`` when the fault ends."""
        kinds = (SUSPECTED, FAILED) if failures else (SUSPECTED,)
        found = Exemption(kinds, subject, observer, since)
        self.exemptions.append(found)
        return found

    def false_positives(self, kind: str, since: float = 0.0) -> list[MemberEvent]:
        """Return the events of this kind that concern healthy members."""
        return [
            event
            for event in self.log
            if event.kind == kind
            and event.at >= since
            and event.subject != event.observer
            and not any(exemption.covers(event) for exemption in self.exemptions)
        ]

    def first_reports(self, subject: str, kind: str, since: float) -> dict[str, float]:
        """Return the time at which each observer first reported ``kind`` for ``subject``."""
        found: dict[str, float] = {}
        for event in self.log:
            if event.kind == kind and event.subject == subject and event.at >= since:
                found.setdefault(event.observer, event.at)
        return found


@contextmanager
def open_arenas(
    sides: Iterable[Side], n: int, seed: int, hosts: Sequence[Host] = ()
) -> Iterator[list[Arena]]:
    """Start a converged cluster for each contender, and kill all of them on exit."""
    arenas: list[Arena] = []
    try:
        for side in sides:
            arenas.append(Arena(side, n, seed, hosts))
            arenas[-1].form()
            print_note(f"{side.name}: {n} members have converged")
        if not arenas:
            raise RuntimeError("no cluster to measure; check --profile")
        yield arenas
    finally:
        for arena in arenas:
            arena.close()


def pump_all(arenas: Sequence[Arena], seconds: float) -> None:
    """Process the output of all clusters for ``seconds``."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for arena in arenas:
            arena.pump(STEP_SECONDS)


def wait_all(
    arenas: Sequence[Arena], done: Callable[[Arena], bool], what: str, seconds: float
) -> None:
    """Process the output of all clusters until ``done`` returns true for each.

    Raises:
        RuntimeError: The condition was not met in time.
    """
    end = time.monotonic() + seconds
    while late := [arena for arena in arenas if not done(arena)]:
        if time.monotonic() > end:
            names = ", ".join(arena.side.name for arena in late)
            raise RuntimeError(f"{names}: timed out after {seconds:g} s waiting until {what}")
        for arena in arenas:
            arena.pump(STEP_SECONDS)
