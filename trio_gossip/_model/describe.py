"""Human-readable descriptions of membership changes, for the log, the commands and the live
page.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._model.events import MemberFailed, MemberSuspected, MemberUpdated, Reason
from trio_gossip._model.failures import Evidence

if TYPE_CHECKING:
    from trio_gossip._model.events import MemberEvent

_REASONS: Final = {
    Reason.STARTED: "this process started",
    Reason.ANNOUNCED: "it announced itself",
    Reason.SYNCED: "learned from another member",
    Reason.PROBE_FAILED: "it does not answer",
    Reason.ANSWERED: "it answers again",
    Reason.UNCONFIRMED: "no other member confirmed the suspicion",
    Reason.ACCUSED: "it does not answer",
    Reason.SUSPICION_EXPIRED: "it did not refute in time",
    Reason.ENDED: "its host reports that the process is gone",
    Reason.REPORTED: "another member declared it failed",
    Reason.REFUTED: "it refuted the suspicion",
    Reason.RESTARTED: "another process has started under its name",
    Reason.TAKEOVER: "it moved to a new address, and the old one does not answer",
    Reason.GOODBYE: "it left gracefully",
    Reason.REAPED: "it has been gone for a while",
}

_EVIDENCE: Final = {
    Evidence.REFUSED: _REASONS[Reason.ENDED],
    Evidence.STALLED: "its host accepts connections, but the process does not answer",
    Evidence.SILENT: "no response: host down or unreachable",
}


def change_of(event: MemberEvent) -> str:
    """Return a short description of the change, such as ``b failed``."""
    return f"{event.member.name} {type(event).__name__.removeprefix('Member').lower()}"


def finding_of(event: MemberEvent) -> Evidence | None:
    """Return the strongest evidence that the accusers found.

    A single report of a closed port does not shorten the suspicion timeout, but an operator still
    wants to know about it.
    """
    if event.evidence is not Evidence.SILENT:
        return event.evidence
    return max((found for _, found in event.testimony), default=Evidence.SILENT)


def why(event: MemberEvent) -> str:
    """Return the reason for the change, with the members that suspected and confirmed it."""
    text = _REASONS[event.reason]
    if isinstance(event, MemberUpdated) and event.reason is not Reason.TAKEOVER:
        return "its metadata, address or versions have changed"
    # Only a suspicion or a failure has accusers and evidence, and a restart needs neither.
    if not isinstance(event, MemberSuspected | MemberFailed) or event.reason is Reason.RESTARTED:
        return text
    if (found := finding_of(event)) is not None:
        text = _EVIDENCE[found]
    accuser, *confirmers = event.accusers or ("",)
    if accuser:
        text += f"; suspected by {accuser}"
    if confirmers:
        text += f", confirmed by {' and '.join(confirmers)}"
    return text


def numbers_of(event: MemberEvent, age: float | None = None) -> str:
    """Return the event's remaining details for verbose output, starting with its ``age``.

    The reason, the incarnation and the life always appear. The other details appear only if the
    event has them: for example, ``tried`` is empty if the update came from another member.
    """
    member = event.member
    parts = [] if age is None else [f"{age:.1f} s ago"]
    parts += [
        event.reason.value.replace("_", " "),
        f"incarnation {member.incarnation} at {member.address}, life {member.life}",
    ]
    if event.testimony:
        parts.append(", ".join(f"{name} found it {found}" for name, found in event.testimony))
    if event.tried:
        parts.append(f"tried {', '.join(event.tried)}")
    if isinstance(event, MemberFailed) and event.steps:
        steps = (f"{step.replace('_', ' ')} {seconds:.1f} s" for step, seconds in event.steps)
        parts.append(f"{', '.join(steps)} before")
    if event.health_score:
        parts.append(f"local health score was {event.health_score}")
    if isinstance(event, MemberUpdated) and (before := event.previous) is not None:
        parts.append(f"before: {before.address}, {len(before.meta)} bytes of meta")
    return "; ".join(parts)


def ago(seconds: float) -> str:
    """Format an age in seconds, such as ``5 min ago``."""
    for size, unit in ((86_400, "days"), (3_600, "h"), (60, "min")):
        if seconds >= 2 * size:
            return f"{seconds // size:.0f} {unit} ago"
    return f"{max(seconds, 0):.0f} s ago"
