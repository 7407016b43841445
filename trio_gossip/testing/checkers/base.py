"""Base classes for invariant checkers, and the findings that checkers report.

A checker is a named, read-only observer of a simulation. It reports violations, and also counts its
successful checks, so that a run shows which rules it never exercised.
"""

from __future__ import annotations

import re
from collections import Counter
from typing import TYPE_CHECKING, ClassVar, Final, TypeAlias

import attrs

from trio_gossip.testing.simulation.observers import Observer

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.members import Member
    from trio_gossip.codec.messages import IndirectPing, Message
    from trio_gossip.testing.simulation.process import Process
    from trio_gossip.testing.simulation.simulation import Simulation

TableEntry: TypeAlias = "Member | None"
"""A member's entry in a membership table, or None if the table has no such entry."""

Messages: TypeAlias = "Sequence[Message]"
"""The decoded messages of a packet. Read-only, and empty if the packet is malformed."""

VIOLATIONS_MAX: Final = 100
"""Maximum number of violations stored for one run. Further violations are only counted."""


@attrs.frozen
class Violation:
    """A violation of an invariant.

    Attributes:
        time: The virtual time of the violation, in seconds.
        checker: The name of the checker that reported the violation.
        text: A description of what the checker observed.
    """

    time: float
    checker: str
    text: str

    def __str__(self) -> str:
        return f"t={self.time:.3f} {self.checker}: {self.text}"


@attrs.define
class Findings:
    """The results of all checkers in one run.

    Attributes:
        violations: The first 100 violations, in order.
        counts: The total number of violations, by checker name.
        checked: The number of checks performed, by checker name. A checker whose count stays at 0
            proves nothing about the run.
    """

    violations: list[Violation] = attrs.Factory(list[Violation])
    counts: Counter[str] = attrs.Factory(Counter[str])
    checked: Counter[str] = attrs.Factory(Counter[str])

    def add(self, violation: Violation) -> None:
        """Record a violation. After the first 100, violations are counted but not stored."""
        self.counts[violation.checker] += 1
        if len(self.violations) < VIOLATIONS_MAX:
            self.violations.append(violation)

    def idle(self) -> list[str]:
        """Return the sorted names of the checkers that never had anything to check."""
        return sorted(name for name, count in self.checked.items() if not count)


class Checker(Observer):
    """Base class for a rule that is checked from outside the engines.

    Override the hooks of :class:`Observer` and the hooks below. A hook that is not overridden is
    never called, so it costs nothing.

    Each packet is inspected once on behalf of all checkers. Most packets hold a single ping or ack,
    and the hooks report only their essentials. All other packets may carry updates (called *news*
    in the hook names), and are decoded.

    Call :meth:`ok` or :meth:`wrong` for each check that the rule actually performs.
    """

    name: ClassVar[str] = ""
    """The rule's name in findings. Defaults to the class name in kebab case, so ``PacketLimit``
    becomes ``packet-limit``.
    """

    def __init_subclass__(cls) -> None:
        if "name" not in vars(cls):
            cls.name = re.sub(r"\B(?=[A-Z])", "-", cls.__name__).lower()

    def __init__(self, simulation: Simulation, findings: Findings) -> None:
        self.simulation = simulation
        self.findings = findings
        findings.checked[self.name] += 0
        self.begin()

    def begin(self) -> None:
        """Initialize the checker's state, before anything happens in the simulation.

        State that is keyed by process needs no cleanup, because ``simulation.graves`` keeps ended
        processes in memory anyway.
        """

    def ok(self) -> None:
        """Count a check that passed."""
        self.findings.checked[self.name] += 1

    def wrong(self, text: str) -> None:
        """Count a check that failed, and report a violation described by ``text``."""
        self.ok()
        self.findings.add(Violation(self.simulation.now, self.name, text))

    @property
    def strangers_spoke(self) -> bool:
        """Return whether forged packets have been injected into an unencrypted cluster.

        Without encryption, anyone can make any claim about any member, so rules about the contents
        of membership tables no longer apply after such an injection. An encrypted cluster drops
        packets from unauthenticated peers, so there this property is always False.
        """
        return self.simulation.injected["hostile"] > 0 and self.simulation.sealing is None

    def news_sent(
        self, process: Process, news: Sequence[Message], address: Address, *, answering: bool
    ) -> None:
        """Handle a sent packet that may carry updates.

        Args:
            process: The sender.
            news: The packet's messages. Read-only, and empty if the packet is malformed.
            address: The destination.
            answering: True if the packet may be a reply, because the sender received a packet in
                the same turn, as a datagram or over a stream.
        """

    def news_arrived(
        self, process: Process, news: Sequence[Message], data: bytes, source: Address
    ) -> None:
        """Handle a packet that may carry updates, just before ``process`` receives it."""

    def ping_sent(self, process: Process, address: Address) -> None:
        """Handle a sent packet whose first message is a ping."""

    def request_arrived(self, process: Process, request: IndirectPing, source: Address) -> None:
        """Handle an indirect ping request (ping-req), just before ``process`` receives it."""

    def taken(self, process: Process) -> None:
        """Handle the end of a turn in which updates or an indirect ping request arrived."""

    def tick(self) -> None:
        """Run checks that are too expensive for every step. Called about once per virtual
        second.
        """

    def calm(self) -> None:
        """Handle the end of fault injection. From this point on, the cluster must converge."""

    def finish(self) -> None:
        """Run the final checks at the end of the run."""


class PeriodicChecker(Checker):
    """Base class for rules that check each running process periodically, and at the end of the
    run.
    """

    every: ClassVar[int] = 2
    """Interval between checks, in seconds."""

    def __init__(self, simulation: Simulation, findings: Findings) -> None:
        self._ticks = 0
        super().__init__(simulation, findings)

    def tick(self) -> None:
        """Check all running processes if the interval has elapsed."""
        self._ticks += 1
        if self._ticks % self.every == 0:
            self.finish()

    def finish(self) -> None:
        """Check all running processes."""
        for process in self.simulation.processes.values():
            self.look(process)

    def look(self, process: Process) -> None:
        """Check one running process."""


class AfterFaults(Checker):
    """Base class for rules that apply after the faults end. Tracks the time of the last
    disturbance.
    """

    def __init__(self, simulation: Simulation, findings: Findings) -> None:
        self._calm: float | None = None
        """Time of the last disturbance since the faults ended, or None while faults are being
        injected.
        """
        super().__init__(simulation, findings)

    def calm(self) -> None:
        """Start the calm period."""
        self._calm = self.simulation.now
        self.disturbed()

    def disturbed(self) -> None:
        """Restart the calm period: after an external event, the cluster may need its full time
        again.
        """
        if self._calm is not None:
            self._calm = self.simulation.now

    def started(self, process: Process) -> None:
        """Treat the start of a process as a disturbance."""
        self.disturbed()

    def ended(self, process: Process, how: str) -> None:
        """Treat the end of a process as a disturbance."""
        self.disturbed()

    def injected(self, kind: str, names: tuple[str, ...]) -> None:
        """Treat an injected fault as a disturbance."""
        self.disturbed()
