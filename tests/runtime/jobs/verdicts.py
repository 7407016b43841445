"""The check that each job that has run twice was reported, and that each report is true.

It reads only a ledger, and never a member's records. :class:`Gap` lists all its exceptions.
"""

import logging
import math
import re
from collections import Counter, defaultdict
from datetime import UTC, datetime
from enum import Enum
from itertools import combinations, pairwise
from typing import NamedTuple

from tests.runtime.jobs.ledger import Call, Kind
from trio_gossip import Config
from trio_gossip._runtime.driver import REMARK_SECONDS
from trio_gossip._runtime.jobs.reports import REPEATS_NAMED_MAX

SUCCEEDED_TWICE = re.compile(r"the job '(?P<key>[^']+)' has succeeded twice")
PERIOD_TWICE = re.compile(r"the job '(?P<key>[^']+)' has run twice for (?P<date>[^,]+) UTC")
TWO_RUNNERS = re.compile(r"the job '(?P<key>[^']+)' has had two runners")
FURTHER_JOBS = re.compile(r"further jobs have had two runners")
CUT_OFF = re.compile(r"(?P<event>.+) before the once-only job '(?P<key>[^']+)' has succeeded")
HELD_UP = re.compile(r"this member cannot run (?P<keys>'.+'.*?): waiting for")
OUTVOTED = re.compile(r"this member does not run .+, because silent hosts may be running the jobs")

PATIENCE = Config.lan(name="any").job_patience

NEWS_SECONDS = 0.01
"""Seconds within which the end of a run reaches the members on its side."""

HANDOVER_SECONDS = 0.1
"""Seconds within which a claim that reaches two runners ends both their runs."""

MEETING_SECONDS = 1.0
"""Seconds within which all members have the other side's records, once the sides are in contact."""


class Gap(Enum):
    """A reason for which a repeat may go unreported. A false report has no excuse."""

    NOT_MET = "the two runners have not met yet"
    RUN_LOST = "one run ended with its process before the sides met, and left no record"
    OUTVOTED = "a once-only run was stopped without a success, before its side met the other"
    SIDE_BEHIND = "a stop kept one side from the next period, and a record has only the latest"
    NEXT_RUN_LOST = "one side's record has moved on to a period whose run ended with its process"
    NEXT_ANNOUNCED = "the sides met as the next period began, whose announcement replaced this one"
    ENDED_UNAWARE = "a runner that was a period behind finished as the sides met, before it heard"
    SAME_START = "two runs began in the same microsecond by their own clocks, and look like one"
    TAKEN_OVER = "both runners gave a singleton to a third member before they heard of each other"
    THROTTLED = "a runner had just named the job for an earlier repeat, and the log holds back"


class Repeat(NamedTuple):
    """Two calls of which the second should not have begun."""

    first: Call
    second: Call


def is_repeat(first, second):
    """Return whether two calls of one job, in the order of their starts, did the same work."""
    if first.kind is Kind.PERIODIC:
        return first.period == second.period
    if first.kind is Kind.ONCE and first.has_succeeded:
        return True
    return second.began < first.ended  # otherwise it is a retry or a handover


def is_report(text):
    """Return whether a warning is one of those that a verdict judges."""
    patterns = SUCCEEDED_TWICE, PERIOD_TWICE, TWO_RUNNERS, FURTHER_JOBS, CUT_OFF, HELD_UP
    return any(pattern.match(text) for pattern in patterns)


class Verdict:
    """The comparison of a ledger's calls with its warnings.

    Attributes:
        repeats: All that has run twice.
        reports: The warnings about repeats, about runs that a leave cuts off, and about holdups.
    """

    def __init__(self, ledger):
        self._ledger = ledger
        self._calls = defaultdict(list)
        for call in ledger.calls:
            self._calls[call.key].append(call)
        self.repeats = [
            Repeat(first, second)
            for calls in self._calls.values()
            for first, second in combinations(calls, 2)
            if is_repeat(first, second)
        ]
        self.reports = [line for line in ledger.lines if is_report(line.text)]

    def true_repeat_reports(self):
        """Return the warnings that are right to say that a job has run twice."""
        return [line for line in self.reports if _named_key(line.text) and self._is_true(line)]

    def false_reports(self):
        """Return the reports that the ledger does not bear out."""
        return [line for line in self.reports if not self._is_true(line)]

    def misses(self):
        """Return the repeats that were not reported, and have no excuse."""
        unreported = [repeat for repeat in self.repeats if not self.is_reported(repeat)]
        return [repeat for repeat in unreported if self.gap_of(repeat) is None]

    def check(self):
        """Fail on a false report, or on a miss."""
        assert not self.false_reports(), f"reported, but not true: {self.false_reports()}"
        assert not self.misses(), f"run twice, but not reported: {self.misses()}"

    # -- nothing is reported that did not happen ------------------------------------------

    def _is_true(self, line):
        past = [repeat for repeat in self.repeats if repeat.second.began <= line.at]
        if match := SUCCEEDED_TWICE.match(line.text):
            calls = self._calls[match["key"]]
            return sum(call.has_succeeded and call.ended <= line.at for call in calls) > 1
        if match := PERIOD_TWICE.match(line.text):
            period = _unix_time(match["date"])
            return any(first.key == match["key"] and first.period == period for first, _ in past)
        if match := TWO_RUNNERS.match(line.text):
            return self._has_had_two_runners(match["key"], line)
        if FURTHER_JOBS.match(line.text):
            doubled = [key for key in self._calls if self._has_had_two_runners(key, line)]
            return len(doubled) > REPEATS_NAMED_MAX
        if match := CUT_OFF.match(line.text):
            return self._is_cut_off(match["key"], line, by_leave="leaves" in match["event"])
        keys = re.findall(r"'([^']+)'", HELD_UP.match(line.text)["keys"])
        return not any(self._has_lately_begun(key, line) for key in keys)

    def _has_had_two_runners(self, key, line):
        """Return whether a run that is under way has overlapped or repeated another."""
        # Only a run under way can notice its rival, so an old repeat cannot explain a new line.
        begun = [call for call in self._calls[key] if call.began <= line.at]
        return any(
            second.began < first.ended or is_repeat(first, second)
            for first, second in combinations(begun, 2)
            if line.at <= max(first.run_ended, second.run_ended)
        )

    def _is_cut_off(self, key, line, *, by_leave):
        """Return whether the member was in a call that has not succeeded, and was told to leave."""
        leaves = [stop for stop in self._ledger.stops if not stop.is_crash and stop.at <= line.at]
        if by_leave and not any(stop.member == line.member for stop in leaves):
            return False
        own = [call for call in self._calls[key] if call.member == line.member]
        return any(call.began <= line.at <= call.ended and not call.has_succeeded for call in own)

    def _has_lately_begun(self, key, line):
        own = [call for call in self._calls[key] if call.member == line.member]
        return any(line.at - PATIENCE < call.began <= line.at for call in own)

    # -- whatever has run twice was reported ----------------------------------------------

    def is_reported(self, repeat):
        """Return whether a warning that came after a repeat covers it."""
        later = [line for line in self.reports if line.at >= repeat.second.began]
        return any(_covers(line.text, repeat.first) for line in later)

    def gap_of(self, repeat):
        """Return why a repeat could not be reported, or None if it had to be."""
        key, kind = repeat.first.key, repeat.first.kind
        if kind is Kind.PERIODIC:  # one report stands for all periods up to the last doubled one
            same_job = [other for other in self.repeats if other.first.key == key]
            repeat = max(same_job, key=lambda other: other.first.period)
        if all(call.ended == math.inf for call in repeat):
            return Gap.NOT_MET
        if self._is_run_lost(repeat):
            return Gap.RUN_LOST
        if kind is Kind.ONCE and self._is_outvoted(repeat.second):
            return Gap.OUTVOTED
        if kind is Kind.PERIODIC and self._is_side_behind(repeat):
            return Gap.SIDE_BEHIND
        if kind is Kind.PERIODIC and self._is_next_run_lost(repeat):
            return Gap.NEXT_RUN_LOST
        if kind is Kind.PERIODIC and self._is_next_announced(repeat):
            return Gap.NEXT_ANNOUNCED
        if kind is Kind.PERIODIC and self._has_ended_unaware(repeat):
            return Gap.ENDED_UNAWARE
        if kind is Kind.PERIODIC and self._has_same_start(repeat):
            return Gap.SAME_START
        if kind is Kind.SINGLETON and self._is_taken_over(repeat):
            return Gap.TAKEN_OVER
        if any(self._is_throttled(call, repeat) for call in repeat):
            return Gap.THROTTLED
        return None

    def _is_run_lost(self, repeat):
        calls = repeat
        if repeat.first.kind is Kind.SINGLETON:  # the run that has outlasted the other is no loss
            calls = [min(repeat, key=lambda call: call.ended)]
        return any(map(self._has_ended_with_process, calls))

    def _has_ended_with_process(self, call):
        return any(
            stop.member == call.member and call.began <= stop.at <= call.run_ended + NEWS_SECONDS
            for stop in self._ledger.stops
        )

    def _is_outvoted(self, call):
        """Return whether a call was cancelled as its member began to wait for silent hosts."""
        own = [line for line in self._ledger.lines if line.member == call.member]
        began = [line.at for line in own if OUTVOTED.match(line.text)]
        return not call.has_succeeded and any(abs(at - call.ended) < NEWS_SECONDS for at in began)

    def _is_next_run_lost(self, repeat):
        """Return whether the next period was cut off while a late runner was still at this one."""
        first = repeat.first
        later = [call for call in self._calls[first.key] if call.period > first.period]
        is_overtaken = bool(later) and later[0].began < repeat.second.ended
        return is_overtaken and self._has_ended_with_process(later[0])

    def _is_next_announced(self, repeat):
        """Return whether both runs had ended, and the sides met just after the next was due."""
        met = self._met_at(repeat)
        due = self._next_due(repeat.first)
        have_ended = all(call.ended < met for call in repeat)
        return have_ended and due - NEWS_SECONDS <= met < due + MEETING_SECONDS

    def _has_ended_unaware(self, repeat):
        """Return whether an overtaken run ended after the sides met, but before its member knew."""
        first, late = repeat
        met = self._met_at(repeat)
        later = [call for call in self._calls[first.key] if call.period > first.period]
        is_overtaken = bool(later) and later[0].began < met
        is_unaware = late.ended < self._met_at(repeat, late.member)
        return is_overtaken and is_unaware and met <= late.ended < met + MEETING_SECONDS

    def _has_same_start(self, repeat):
        """Return whether both runs had ended when the sides met, and had recorded the same start.

        The kit's timers and latencies are exact, so two clocks that drift alike are enough.
        """
        one, other = (call.began_wall_us for call in repeat)
        have_ended = all(call.ended < self._met_at(repeat) for call in repeat)
        return have_ended and one is not None and one == other

    def _met_at(self, repeat, member=None):
        """Return when a member, or any, first showed that it knew the other side, or infinity.

        It shows that by reporting another job, since a partition doubles them all.
        """
        lines = [line for line in self.true_repeat_reports() if member in (None, line.member)]
        return min((line.at for line in lines if line.at >= repeat.second.began), default=math.inf)

    def _next_due(self, call):
        """Return the virtual time of the period after a call's, which need not have run."""
        calls = self._calls[call.key]
        periods = sorted({other.period for other in calls})
        length = min((later - earlier for earlier, later in pairwise(periods)), default=math.inf)
        # The most punctual call relates Unix time to virtual time.
        return call.period + length + min(other.began - other.period for other in calls)

    def _is_side_behind(self, repeat):
        """Return whether a process was stopped between a period and the next that has run."""
        first = repeat.first
        later = [call.began for call in self._calls[first.key] if call.period > first.period]
        return any(first.began <= stop.at <= min(later, default=0) for stop in self._ledger.stops)

    def _is_taken_over(self, repeat):
        """Return whether both runs have ended together, and a third member has run the job next.

        That member can start much later, because it waits for the answers of suspects.
        """
        if abs(repeat.first.ended - repeat.second.ended) >= HANDOVER_SECONDS:
            return False
        ended = max(call.ended for call in repeat)
        later = [call for call in self._calls[repeat.first.key] if call.began >= ended]
        return bool(later) and later[0].member not in {call.member for call in repeat}

    def _is_throttled(self, call, repeat):
        """Return whether a runner could not log the job again when the repeat came to its end."""
        ended = max(repeat.second.began, min(repeat.first.ended, repeat.second.ended))
        own = [line for line in self.reports if line.member == call.member and line.at < ended]
        times = [line.at for line in own if _named_key(line.text) == call.key]
        # The pause doubles with each line.
        return bool(times) and ended < times[-1] + REMARK_SECONDS * 2 ** (len(times) - 1)


def _named_key(text):
    """Return the job that a warning says has run twice, or None."""
    match = SUCCEEDED_TWICE.match(text) or PERIOD_TWICE.match(text) or TWO_RUNNERS.match(text)
    return None if match is None else match["key"]


def _covers(text, call):
    """Return whether a warning tells its reader to check the effects of a call."""
    if FURTHER_JOBS.match(text):
        return call.kind is not Kind.ONCE
    if _named_key(text) != call.key:
        return False
    match = PERIOD_TWICE.match(text)
    return match is None or call.period <= _unix_time(match["date"])


def _unix_time(date):
    return datetime.fromisoformat(date).replace(tzinfo=UTC).timestamp()


def print_figures(play, first, count):
    """Print what became of the doubled jobs in many histories. ``play`` returns a seed's ledger.

    A job counts once in a history, and as reported only if all its repeats were.
    """
    logging.getLogger().addHandler(logging.NullHandler())
    jobs = defaultdict(Counter)
    reports = Counter()
    for seed in range(first, first + count):
        verdict = Verdict(play(seed))
        fates = {(repeat.first.key, repeat.first.kind): "reported" for repeat in verdict.repeats}
        for repeat in verdict.repeats:
            job = repeat.first.key, repeat.first.kind
            if not verdict.is_reported(repeat) and fates[job] != "MISSED":
                gap = verdict.gap_of(repeat)
                fates[job] = "MISSED" if gap is None else f"unreported, since {gap.value}"
        for (_, kind), fate in fates.items():
            jobs["ran twice"][kind] += 1
            jobs[fate][kind] += 1
        reports.update(all=len(verdict.reports), false=len(verdict.false_reports()))
        for problem in verdict.false_reports() + verdict.misses():
            print(f"seed {seed}: {problem}", flush=True)

    print(*(f"{kind.name.lower():>10}" for kind in Kind))
    for fate, counts in jobs.items():
        print(*(f"{counts[kind]:10}" for kind in Kind), "", fate)
    print(f"{reports['false']} of {reports['all']} reports were false")
