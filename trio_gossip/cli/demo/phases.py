"""The expectations of each demo phase, checked against the agents' output alone.

A phase is a state machine that is fed one event at a time. It uses no clock and no process, so the
same events always give the same result.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import attrs

ENDED = "process_ended"
"""Synthetic event that the demo adds when an agent exits. It has the field ``code``."""

NOTE = "note"
"""Synthetic event for a line on an agent's standard error. It has the field ``text``."""


@attrs.frozen
class AgentEvent:
    """An event printed by an agent.

    Attributes:
        observer: The name of the agent that printed the event.
        at: The time of the event, in seconds since the demo started.
        event: The decoded JSON object.
    """

    observer: str
    at: float
    event: Mapping[str, Any]

    @property
    def kind(self) -> str:
        """Return the event's name."""
        return str(self.event.get("event", ""))

    @property
    def subject(self) -> str:
        """Return the name of the member that the event is about, or ``""``."""
        member: Mapping[str, Any] = self.event.get("member") or {}
        return str(member.get("name", ""))

    def texts(self, key: str) -> tuple[str, ...]:
        """Return the event's list field ``key`` as strings."""
        values = self.event.get(key) or ()
        return tuple(str(value) for value in values)


@attrs.frozen
class Observation:
    """An observation to show to the user.

    Attributes:
        step: The step name in the JSON output.
        text: A one-sentence description.
        seen: The event that it describes.
    """

    step: str
    text: str
    seen: AgentEvent


class DemoPhase(ABC):
    """A membership change that each of a set of agents, the witnesses, must report.

    Attributes:
        known: The time at which each witness reported the change.
        wrong: Descriptions of forbidden events. Any entry fails the phase immediately.
    """

    def __init__(self, alive: Iterable[str], witnesses: Iterable[str], expectation: str) -> None:
        """Set the expectations of the phase.

        Args:
            alive: Agents that must neither exit nor be declared failed during the phase.
            witnesses: Agents that must report the change.
            expectation: The text that follows a witness's name, such as "declares b failed".
        """
        self._alive = tuple(alive)
        self._witnesses = tuple(witnesses)
        self._expectation = expectation
        self.known: dict[str, float] = {}
        self.wrong: list[str] = []

    def handle(self, seen: AgentEvent) -> Observation | None:
        """Process one event, and return a remark if it is worth showing."""
        if seen.kind == ENDED and seen.observer in self._alive:
            code = seen.event.get("code")
            self.wrong.append(f"{seen.observer} exited unexpectedly with code {code}")
        elif seen.kind == "member_failed" and seen.subject in self._alive:
            self.wrong.append(f"{seen.observer} wrongly declared {seen.subject} failed")
        return self._handle(seen)

    @abstractmethod
    def _handle(self, seen: AgentEvent) -> Observation | None:
        """Process one event after the checks that are common to all phases."""

    def _record(self, seen: AgentEvent, step: str, text: str) -> Observation | None:
        """Record a witness's first report of the change, and ignore later reports."""
        if seen.observer not in self._witnesses or seen.observer in self.known:
            return None
        self.known[seen.observer] = seen.at
        return Observation(step, text, seen)

    @property
    def missing(self) -> list[str]:
        """Return a description of each expectation that has not been observed yet."""
        return [
            f"{witness} {self._expectation}"
            for witness in self._witnesses
            if witness not in self.known
        ]


class Gathering(DemoPhase):
    """The phase in which agents start, and each discovers all the others.

    Attributes:
        started: The ``started`` event of each agent.
    """

    _begins = "started"

    def __init__(self, newcomers: Iterable[str], members: Sequence[str]) -> None:
        super().__init__(members, (), "")
        self._unseen = {name: set(members) - {name} for name in newcomers}
        self.started: dict[str, AgentEvent] = {}
        self.sees_all: dict[str, float] = {}

    def _handle(self, seen: AgentEvent) -> Observation | None:
        unseen = self._unseen.get(seen.observer, set())
        if seen.kind == "started":
            self.started[seen.observer] = seen
            text = f"{seen.observer} listens on {seen.event.get('address')}"
            return Observation("started", text, seen)
        if seen.kind == "member_joined" and seen.subject in unseen:
            unseen.remove(seen.subject)
            if not unseen:
                self.sees_all[seen.observer] = seen.at
                text = f"{seen.observer} sees all {len(self._alive)} members"
                return Observation("sees_all", text, seen)
        return None

    @property
    def missing(self) -> list[str]:
        """See :attr:`DemoPhase.missing`."""
        starts = [f"{agent} {self._begins}" for agent in self._unseen if agent not in self.started]
        sees = [
            f"{observer} sees {', '.join(sorted(of))}"
            for observer, of in self._unseen.items()
            if of
        ]
        return [*super().missing, *starts, *sees]


class Return(Gathering):
    """The phase in which a restarted member and all the others see each other as alive.

    Args:
        returning: The name of the restarted member.
        others: The names of all other members.
        incarnation: Its incarnation before the crash. Only events with a higher one count.
    """

    _begins = "started again"

    def __init__(self, returning: str, others: Sequence[str], incarnation: int) -> None:
        super().__init__([returning], [returning, *others])
        self._witnesses = tuple(others)
        self._expectation = f"sees {returning} rejoin"
        self._returning = returning
        self._incarnation = incarnation

    def _handle(self, seen: AgentEvent) -> Observation | None:
        if seen.kind == "member_joined" and seen.subject == self._returning:
            member = seen.event["member"]
            if member.get("incarnation", 0) <= self._incarnation:
                return None
            text = f"{seen.observer} sees {seen.subject} rejoin at {member.get('address')}"
            return self._record(seen, "returned", text)
        return super()._handle(seen)


class Detection(DemoPhase):
    """The phase in which a killed member is suspected, and every survivor declares it failed.

    At least one survivor must suspect the victim after its own probe failed. A second failed probe
    confirms the suspicion: that survivor either reports it, or is named as the second accuser in
    the failure event. Relaying a suspicion does not confirm it. Confirmation is shown but not
    required, because in a small cluster the first suspicion may time out earlier.

    Attributes:
        probed: The time at which each survivor's own probe of the victim failed.
    """

    def __init__(self, victim: str, survivors: Sequence[str]) -> None:
        super().__init__(survivors, survivors, f"declares {victim} failed")
        self._victim = victim
        self.probed: dict[str, float] = {}

    def _handle(self, seen: AgentEvent) -> Observation | None:
        if seen.subject != self._victim or seen.observer not in self._witnesses:
            return None
        if seen.kind == "member_suspected":
            if seen.event.get("reason") == "probe_failed":
                self.probed.setdefault(seen.observer, seen.at)
            return Observation("suspected", self._suspicion(seen), seen)
        if seen.kind == "member_failed":
            return self._record(seen, "failed", self._verdict(seen))
        return None

    def _suspicion(self, seen: AgentEvent) -> str:
        if seen.event.get("reason") == "probe_failed":
            tried = ", ".join(seen.texts("tried")) or "directly"
            too = " too" if min(self.probed, key=self.probed.__getitem__) != seen.observer else ""
            return f"{seen.observer} suspects {self._victim}{too}: probe failed (tried: {tried})"
        accusers = seen.texts("accusers")
        who = " and ".join(accusers) or "somebody"
        verb = "suspect" if len(accusers) > 1 else "suspects"
        return f"{seen.observer} hears that {who} {verb} {self._victim}"

    def _verdict(self, seen: AgentEvent) -> str:
        first, *more = seen.texts("accusers") or ("",)
        by = f"; suspected by {first}" if first else ""
        by += f", confirmed by {' and '.join(more)}" if more else ""
        if seen.event.get("reason") == "reported":
            return f"{seen.observer} hears that {self._victim} was declared failed{by}"
        why = "it did not refute in time"
        if seen.event.get("reason") == "ended":
            why = "its host reports that the process is gone"
        return f"{seen.observer} declares {self._victim} failed: {why}{by}"

    @property
    def missing(self) -> list[str]:
        """See :attr:`DemoPhase.missing`."""
        probe = [] if self.probed else [f"somebody suspects {self._victim} after probing it"]
        return [*super().missing, *probe]


class LeavePhase(DemoPhase):
    """The phase in which a member exits with 0, and all others see it as left, never as failed."""

    def __init__(self, leaver: str, others: Sequence[str]) -> None:
        super().__init__(others, others, f"sees {leaver} leave")
        self._leaver = leaver
        self._ended = False

    def _handle(self, seen: AgentEvent) -> Observation | None:
        if seen.observer == self._leaver and seen.kind == ENDED:
            self._ended = True
            code = seen.event.get("code")
            if code != 0:
                self.wrong.append(f"{self._leaver} exited with code {code} instead of 0")
            return Observation("ended", f"{self._leaver} exited with code {code}", seen)
        if seen.subject == self._leaver and seen.kind == "member_failed":
            self.wrong.append(f"{seen.observer} declared {self._leaver} failed instead of left")
        elif seen.subject == self._leaver and seen.kind == "member_left":
            text = f"{seen.observer} sees that {self._leaver} has left"
            return self._record(seen, "left", text)
        return None

    @property
    def missing(self) -> list[str]:
        """See :attr:`DemoPhase.missing`."""
        return [*super().missing, *([] if self._ended else [f"{self._leaver} exits"])]
