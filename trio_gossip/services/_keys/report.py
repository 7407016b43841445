"""Results and errors of ``cluster.keys``. They contain key IDs only, never key material."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import attrs

from trio_gossip._model.errors import GossipError
from trio_gossip._util.exports import exported_from

NAMED_MAX: Final = 5
"""Maximum number of members named in an error message. The report lists all members."""


@exported_from("trio_gossip")
@attrs.frozen
class KeyAnswer:
    """One member's response to a key operation.

    Attributes:
        ok: Whether the member performed the operation, or raised no objection to it.
        error: A one-line reason for the failure, or an empty string if ``ok`` is true.
        keys: The hexadecimal IDs of the member's keys, primary key first. Empty if the member did
            not respond.
        warning: One line if the member has changed its keys but cannot save them, so that a restart
            undoes the change. Otherwise an empty string.
    """

    ok: bool
    error: str = ""
    keys: tuple[str, ...] = ()
    warning: str = ""

    @property
    def primary(self) -> str:
        """Return the ID of the member's encryption key, or ``""`` if it did not respond."""
        return self.keys[0] if self.keys else ""


@exported_from("trio_gossip")
@attrs.frozen
class KeyReport:
    """The responses of all members that were active during a key operation.

    Attributes:
        operation: ``"list"``, ``"install"``, ``"use"`` or ``"remove"``.
        key: The hexadecimal ID of the affected key. Empty for ``"list"``.
        answers: Each member's response, keyed and sorted by member name.
    """

    operation: str
    key: str
    answers: Mapping[str, KeyAnswer]

    @property
    def failed(self) -> tuple[str, ...]:
        """Return the names of the members that did not respond or that reported an error."""
        return tuple(name for name, answer in self.answers.items() if not answer.ok)


@exported_from("trio_gossip")
class KeyChangeError(GossipError):
    """A cluster-wide key change was refused, or was not applied by every member.

    State: if ``refused`` is true, no member has changed its keys. Otherwise, the members that are
    not in ``report.failed`` have applied the change; repeat the same call to complete it. No member
    is locked out in the meantime.

    Attributes:
        report: Each member's response.
        refused: Whether the change was refused, so that nothing was changed.
    """

    def __init__(self, report: KeyReport, *, refused: bool) -> None:
        self.report = report
        self.refused = refused
        super().__init__(_refused(report) if refused else _incomplete(report))

    def __reduce__(self) -> tuple[object, ...]:
        return _restore, (self.report, self.refused)


def _restore(report: KeyReport, refused: bool) -> KeyChangeError:
    return KeyChangeError(report, refused=refused)


def _refused(report: KeyReport) -> str:
    return f"{_operation(report)} refused, nothing was changed: {_reasons(report)}"


def _incomplete(report: KeyReport) -> str:
    total = len(report.answers)
    failed = len(report.failed)
    return (
        f"{_operation(report)} succeeded on only {total - failed} of {total} members:"
        f" {_reasons(report)}; repeat the operation to complete it"
    )


def _operation(report: KeyReport) -> str:
    return f"{report.operation} of key {report.key}"


def _reasons(report: KeyReport) -> str:
    failed = report.failed
    named = [f"{name}: {report.answers[name].error}" for name in failed[:NAMED_MAX]]
    if len(failed) > NAMED_MAX:
        named.append(f"and {len(failed) - NAMED_MAX} more")
    return "; ".join(named)
