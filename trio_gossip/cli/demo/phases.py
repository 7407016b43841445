"""What the demo must see, judged from the agents' own lines and nothing else.

A phase is fed with what was seen, one line at a time. It knows no clock and no process: given
the same lines it says the same.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import attrs

ENDED = "process_ended"
"""The event that the demo itself adds to an agent's lines; it carries ``code``."""

NOTE = "note"
"""The event for a line that an agent wrote to standard error; it carries ``text``."""


@attrs.frozen
class Seen:
    """One line of one agent.

    Attributes:
        observer: name of the agent that printed it.
        at: when it happened, in seconds since the demo began.
        event: the line's object.
    """

    observer: str
    at: float
    event: Mapping[str, Any]

    @property
    def kind(self) -> str:
        """The event's name."""
        return str(self.event.get("event", ""))

    @property
    def subject(self) -> str:
        """The member that the event is about; empty if there is none."""
        member: Mapping[str, Any] = self.event.get("member") or {}
        return str(member.get("name", ""))

    def texts(self, key: str) -> tuple[str, ...]:
        """A list of names in the event."""
        values = self.event.get(key) or ()
        return tuple(str(value) for value in values)


@attrs.frozen
class Remark:
    """Something worth telling the person who watches.

    Attributes:
        step: its name in JSON.
        text: one sentence.
        seen: what it was told from.
    """

    step: str
    text: str
    seen: Seen


class Phase(ABC):
    """Some news that each of some agents must tell.

    Attributes:
        known: when each of them told it.
        wrong: what was seen that must not be; a phase with a fault has failed at once.
    """

    def __init__(self, alive: Iterable[str], witnesses: Iterable[str], expectation: str) -> None:
        """Args:
        alive: agents that must not end and must not be declared failed meanwhile.
        witnesses: the agents that must tell the news.
        news: what follows the name of a witness in words like "declares b failed".
        """
        self._alive = tuple(alive)
        self._witnesses = tuple(witnesses)
        self._expectation = expectation
        self.known: dict[str, float] = {}
        self.wrong: list[str] = []

    def handle(self, seen: Seen) -> Remark | None:
        """Look at one line."""
        if seen.kind == ENDED and seen.observer in self._alive:
            code = seen.event.get("code")
            self.wrong.append(f"{seen.observer} ended by itself with code {code}")
        elif seen.kind == "member_failed" and seen.subject in self._alive:
            self.wrong.append(f"{seen.observer} declared {seen.subject} failed, which is alive")
        return self._handle(seen)

    @abstractmethod
    def _handle(self, seen: Seen) -> Remark | None:
        """Look at one line that breaks no rule of every phase."""

    def _record(self, seen: Seen, step: str, text: str) -> Remark | None:
        """A witness tells the news; only its first word counts."""
        if seen.observer not in self._witnesses or seen.observer in self.known:
            return None
        self.known[seen.observer] = seen.at
        return Remark(step, text, seen)

    @property
    def missing(self) -> list[str]:
        """What has not been observed so far, in words; empty when all was."""
        return [f"{each} {self._expectation}" for each in self._witnesses if each not in self.known]


class Gathering(Phase):
    """Agents start, and each sees all others.

    Attributes:
        started: the ``started`` line of each.
    """

    _begins = "started"

    def __init__(self, newcomers: Iterable[str], members: Sequence[str]) -> None:
        super().__init__(members, (), "")
        self._unseen = {name: set(members) - {name} for name in newcomers}
        self.started: dict[str, Seen] = {}
        self.sees_all: dict[str, float] = {}

    def _handle(self, seen: Seen) -> Remark | None:
        unseen = self._unseen.get(seen.observer, set())
        if seen.kind == "started":
            self.started[seen.observer] = seen
            text = f"{seen.observer} listens at {seen.event.get('address')}"
            return Remark("started", text, seen)
        if seen.kind == "member_joined" and seen.subject in unseen:
            unseen.remove(seen.subject)
            if not unseen:
                self.sees_all[seen.observer] = seen.at
                text = f"{seen.observer} sees all {len(self._alive)} members"
                return Remark("sees_all", text, seen)
        return None

    @property
    def missing(self) -> list[str]:
        """See :attr:`Phase.missing`."""
        starts = [f"{each} {self._begins}" for each in self._unseen if each not in self.started]
        sees = [f"{each} sees {', '.join(sorted(of))}" for each, of in self._unseen.items() if of]
        return [*super().missing, *starts, *sees]


class Return(Gathering):
    """A restarted member is alive again for every other, and sees every other.

    Args:
        returning: name of the member.
        others: everybody else.
        incarnation: of its earlier life; only news of a later one counts.
    """

    _begins = "started again"

    def __init__(self, returning: str, others: Sequence[str], incarnation: int) -> None:
        super().__init__([returning], [returning, *others])
        self._witnesses = tuple(others)
        self._expectation = f"takes {returning} back"
        self._returning = returning
        self._incarnation = incarnation

    def _handle(self, seen: Seen) -> Remark | None:
        if seen.kind == "member_joined" and seen.subject == self._returning:
            member = seen.event["member"]
            if member.get("incarnation", 0) <= self._incarnation:
                return None
            text = f"{seen.observer} has {seen.subject} back, alive at {member.get('address')}"
            return self._record(seen, "returned", text)
        return super()._handle(seen)


class Detection(Phase):
    """A killed member is suspected by one that probed it, and failed for every survivor.

    Another one whose own probe fails confirms it: it says so itself, or is named as the second
    accuser when the failure is declared. To repeat hearsay confirms nothing. That it is
    confirmed is shown and not demanded: with few members the first suspicion may run out before.

    Attributes:
        probed: when each survivor whose own probe failed suspected it.
    """

    def __init__(self, victim: str, survivors: Sequence[str]) -> None:
        super().__init__(survivors, survivors, f"declares {victim} failed")
        self._victim = victim
        self.probed: dict[str, float] = {}

    def _handle(self, seen: Seen) -> Remark | None:
        if seen.subject != self._victim or seen.observer not in self._witnesses:
            return None
        if seen.kind == "member_suspected":
            if seen.event.get("reason") == "probe_failed":
                self.probed.setdefault(seen.observer, seen.at)
            return Remark("suspected", self._suspicion(seen), seen)
        if seen.kind == "member_failed":
            return self._record(seen, "failed", self._verdict(seen))
        return None

    def _suspicion(self, seen: Seen) -> str:
        if seen.event.get("reason") == "probe_failed":
            tried = ", ".join(seen.texts("tried")) or "directly"
            too = " too" if min(self.probed, key=self.probed.__getitem__) != seen.observer else ""
            return f"{seen.observer} suspects {self._victim}{too}: no answer (tried: {tried})"
        accusers = seen.texts("accusers")
        who = " and ".join(accusers) or "somebody"
        verb = "suspect" if len(accusers) > 1 else "suspects"
        return f"{seen.observer} hears that {who} {verb} {self._victim}"

    def _verdict(self, seen: Seen) -> str:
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
        """See :attr:`Phase.missing`."""
        probe = [] if self.probed else [f"somebody suspects {self._victim} after probing it"]
        return [*super().missing, *probe]


class Leaving(Phase):
    """A member says goodbye: left, and never failed, for every other; its process ends with 0."""

    def __init__(self, leaver: str, others: Sequence[str]) -> None:
        super().__init__(others, others, f"sees {leaver} leave")
        self._leaver = leaver
        self._ended = False

    def _handle(self, seen: Seen) -> Remark | None:
        if seen.observer == self._leaver and seen.kind == ENDED:
            self._ended = True
            code = seen.event.get("code")
            if code != 0:
                self.wrong.append(f"{self._leaver} ended with code {code} and not 0")
            return Remark("ended", f"{self._leaver} has ended with code {code}", seen)
        if seen.subject == self._leaver and seen.kind == "member_failed":
            self.wrong.append(f"{seen.observer} declared {self._leaver} failed, which said goodbye")
        elif seen.subject == self._leaver and seen.kind == "member_left":
            text = f"{seen.observer} sees that {self._leaver} has left, by its own word"
            return self._record(seen, "left", text)
        return None

    @property
    def missing(self) -> list[str]:
        """See :attr:`Phase.missing`."""
        return [*super().missing, *([] if self._ended else [f"the process of {self._leaver} ends"])]
