"""The final report of ``trio-gossip simulate``, as text or as one JSON object."""

from __future__ import annotations

import textwrap
from typing import TYPE_CHECKING, Any, Final

import attrs

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Iterator, Sequence

    from trio_gossip.cli.simulate.run import RunOutcome
    from trio_gossip.testing.checkers.base import Findings
    from trio_gossip.testing.page.spread import Rumour
    from trio_gossip.testing.scenarios.player import Report
    from trio_gossip.testing.scenarios.scenario import Scenario

_VIOLATIONS_SHOWN: Final = 8
_WIDTH: Final = 98


@attrs.frozen(kw_only=True)
class Summary:
    """The report of a run. Nothing in it depends on wall-clock time.

    Attributes:
        parameters: The names and values of the inputs.
        about: The description of the scenario; empty for a plan.
        rows: The names and values of the results.
        table: The lines of the table of crashed members.
        verdict: The one-line conclusion.
        digest: The hash of the run's trace.
        record: The whole report, for JSON output.
        seconds: The simulated virtual seconds, or None if unknown.
        findings: The checkers' results, for the HTML page; None if no checkers ran.
    """

    passed: bool
    parameters: list[tuple[str, str]]
    about: str = ""
    rows: list[tuple[str, str]]
    table: tuple[str, ...] = ()
    verdict: str
    digest: str
    record: dict[str, Any]
    seconds: float | None = None
    findings: Findings | None

    def lines(self) -> Iterator[str]:
        """Yield the text report. The last line holds only the digest."""
        yield ", ".join(f"{name} {value}" for name, value in self.parameters)
        if self.about:
            yield self.about
        yield ""
        width = max(len(name) for name, _ in self.rows)
        for name, value in self.rows:
            first, *more = textwrap.wrap(value, _WIDTH - width, break_on_hyphens=False) or [""]
            yield f"{name:{width}}  {first}"
            yield from (f"{'':{width}}  {line}" for line in more)
        if self.table:
            yield ""
            yield from self.table
        yield ""
        yield self.verdict
        yield f"digest: {self.digest}"


# -- a plan -----------------------------------------------------------------------------


def summarize_plan(outcome: RunOutcome) -> Summary:
    """Build the report for a plan that has been run."""
    plan = outcome.plan
    node_seconds = outcome.node_seconds or 1.0
    packets = round(outcome.packets / node_seconds, 3)
    size = round(outcome.bytes / node_seconds, 1)
    formed = f"never: no convergence within {outcome.seconds:.1f} s"
    if outcome.formed_at is not None:
        last = f"the last member started at {outcome.started_at:.2f} s"
        formed = f"converged after {outcome.formed_at:.2f} s; {last}"
    wrong = f"{outcome.suspicions} suspicions and {outcome.declarations} failure declarations"
    return Summary(
        passed=outcome.passed,
        parameters=[
            ("nodes", str(plan.nodes)),
            ("kill", str(plan.kill)),
            ("loss", f"{plan.loss * 100:g} %"),
            ("seed", str(plan.seed)),
            ("profile", plan.profile),
        ],
        rows=[
            ("formed", formed),
            ("false accusations", f"{wrong} of running members"),
            ("traffic", f"{packets:.2f} packets and {size:.0f} bytes per member per second"),
            ("lost", f"{outcome.lost} of {outcome.packets} packets"),
            ("simulated", f"{outcome.seconds:.1f} s of virtual time in {outcome.steps} steps"),
            *_check_rows(outcome.findings),
        ],
        table=tuple(_table(outcome.deaths)) if outcome.deaths else (),
        verdict=_verdict(outcome),
        digest=outcome.digest,
        record={
            "passed": outcome.passed,
            **attrs.asdict(plan),
            "agreed_after": _rounded(outcome.formed_at),
            "crashes": [_death(rumour) for rumour in outcome.deaths],
            "false_suspicions": outcome.suspicions,
            "false_declarations": outcome.declarations,
            "packets": outcome.packets,
            "packets_lost": outcome.lost,
            "bytes": outcome.bytes,
            "packets_per_member_second": packets,
            "bytes_per_member_second": size,
            "survivors": outcome.survivors,
            "seconds": _rounded(outcome.seconds),  # replaces the plan's time limit
            "steps": outcome.steps,
            **_check_record(outcome.findings),
            "digest": outcome.digest,
        },
        seconds=outcome.seconds,
        findings=outcome.findings,
    )


def _verdict(outcome: RunOutcome) -> str:
    if outcome.agreed and not outcome.played:
        crashed = f"{len(outcome.deaths)} of {outcome.plan.kill} members had crashed"
        return f"failed: after {outcome.seconds:.1f} s only {crashed}; increase --seconds"
    if outcome.agreed and not outcome.passed:
        return "failed: all survivors agree, but a rule was broken"
    if outcome.agreed and outcome.survivors == 1:
        return "passed: the only survivor lists only itself"
    if outcome.agreed:
        return f"passed: all survivors list exactly the {outcome.survivors} running members"
    return f"failed: after {outcome.seconds:.1f} s the survivors disagree on the membership"


def _table(deaths: Sequence[Rumour]) -> Iterator[str]:
    """Format the detection times of each crashed member, in seconds after its crash."""
    width = max(6, *(len(rumour.subject) for rumour in deaths))
    yield f"{'member':{width}}  crashed at  suspected  declared failed  known to all"
    for rumour in deaths:
        suspected, failed, known = (
            "never" if after is None else f"+{after:.3f} s" for after in _after(rumour)
        )
        at = f"{rumour.ended_at:.2f} s"
        yield f"{rumour.subject:{width}}  {at:>10}  {suspected:>9}  {failed:>15}  {known:>12}"


def _after(rumour: Rumour) -> list[float | None]:
    """Return the delays until a crash was first suspected, first declared, and known to all."""
    ended_at = rumour.ended_at
    moments = (rumour.suspected_at, rumour.failed_at, rumour.known_at)
    return [None if time is None or ended_at is None else time - ended_at for time in moments]


def _death(rumour: Rumour) -> dict[str, Any]:
    suspected, failed, known = _after(rumour)
    return {
        "member": rumour.subject,
        "at": _rounded(rumour.ended_at),
        "suspected_after": _rounded(suspected),
        "suspected_by": rumour.suspected_by or None,
        "failed_after": _rounded(failed),
        "failed_by": rumour.failed_by or None,
        "known_to_all_after": _rounded(known),
    }


def _rounded(seconds: float | None) -> float | None:
    return None if seconds is None else round(seconds, 6)


# -- a replay ---------------------------------------------------------------------------


def summarize_replay(scenario: Scenario, report: Report, *, checked: bool) -> Summary:
    """Build the report for a replayed scenario.

    ``checked`` says that all rules were checked, and not only the final agreement.
    """
    if report.violations:
        what = "a rule was broken" if checked else "the run did not complete correctly"
        verdict = f"failed: {what}"
    else:
        verdict = "passed: no rule was broken"
        if not checked:
            verdict = "ended: no rules were checked, but all members agree"
    return Summary(
        passed=not report.violations,
        parameters=[
            ("nodes", str(scenario.nodes)),
            ("steps", str(len(scenario.steps))),
            ("seed", str(scenario.seed)),
            ("profile", scenario.profile),
        ],
        about=" ".join(scenario.about.split()),
        rows=[
            ("steps done", _counted(report.applied)),
            ("steps skipped", _counted(report.skipped)),
            ("faults injected", _counted(report.injected)),
            ("simulated", f"{report.node_seconds:.1f} member seconds in {report.steps} steps"),
            *_check_rows(report.findings, checked=checked),
        ],
        verdict=verdict,
        digest=report.digest,
        record={
            "passed": not report.violations,
            "about": scenario.about,
            "nodes": scenario.nodes,
            "seed": scenario.seed,
            "profile": scenario.profile,
            "steps_done": dict(sorted(report.applied.items())),
            "steps_skipped": dict(sorted(report.skipped.items())),
            "faults": dict(sorted(report.injected.items())),
            "member_seconds": round(report.node_seconds, 6),
            "steps": report.steps,
            **_check_record(report.findings, checked=checked),
            "digest": report.digest,
        },
        findings=report.findings,
    )


def _counted(counts: Counter[str]) -> str:
    return ", ".join(f"{name} {n}" for name, n in sorted(counts.items()) if n) or "nothing"


# -- checker results, for plans and replays ---------------------------------------------


def _check_rows(findings: Findings | None, *, checked: bool = True) -> Iterator[tuple[str, str]]:
    """Yield report rows for the violations, and for the checkers that had nothing to check.

    Args:
        findings: The results, or None if nothing was checked at all.
        checked: False if no checker ran. Violations found by the run itself are still reported.
    """
    if findings is None or not checked:
        yield "rules", "not checked"
    if findings is None:
        return
    idle = findings.idle()
    broken = sum(findings.counts.values())
    if checked:
        yield "rules", f"{len(findings.checked) - len(idle)} checked, {broken or 'no'} violations"
    for violation in findings.violations[:_VIOLATIONS_SHOWN]:
        yield "violation", str(violation)
    if broken > _VIOLATIONS_SHOWN:
        yield "violation", f"and {broken - _VIOLATIONS_SHOWN} more"
    if idle:
        yield "nothing to check", f"for {len(idle)}: {', '.join(idle)}"


def _check_record(findings: Findings | None, *, checked: bool = True) -> dict[str, Any]:
    if findings is None:
        return {"checked": None, "nothing_to_check": None, "violations": None}
    counts = {name: count for name, count in sorted(findings.checked.items()) if count}
    return {
        "checked": counts if checked else None,
        "nothing_to_check": findings.idle() if checked else None,
        "violations": [str(violation) for violation in findings.violations],
    }
