"""The plugin that shrinks one failing seed of each test, once all tests have run."""

from __future__ import annotations

import time
from collections import defaultdict
from typing import Any

import pytest

from trio_gossip.testing.shrinking.failure import FAILURE_ATTRIBUTE, Failure
from trio_gossip.testing.shrinking.investigation import Investigation
from trio_gossip.testing.shrinking.replayer import Replayer
from trio_gossip.testing.timeline.files import write_page


class Shrinker:
    """The plugin of ``--gossip-shrink``. With pytest-xdist, it runs in the controller."""

    def __init__(self, config: pytest.Config, variable: str) -> None:
        self._config = config
        self._variable = variable
        self._created_at = time.monotonic()
        self._startup_seconds: float | None = None
        self._slowest_setup = 0.0
        self._longest_seconds: defaultdict[str, float] = defaultdict(float)
        """The time of the slowest failing seed of each test."""
        self._failures: dict[str, Failure] = {}
        self._errors: list[str] = []
        """A line for each failure of the run, whether or not it can be shrunk."""
        self._conclusions: dict[str, str] = {}
        self._is_interrupted = False

    def pytest_runtest_logstart(self) -> None:
        """Measure how long pytest takes to start and to collect, which each replay does again."""
        if self._startup_seconds is None:
            self._startup_seconds = time.monotonic() - self._created_at

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Keep the failing seed of each test that has the fewest random faults."""
        if report.when == "setup":
            # A replay also sets up the session's fixtures, for which another test may have paid.
            self._slowest_setup = max(self._slowest_setup, report.duration)
        if report.failed:
            self._errors.append(f"{report.nodeid} failed: {_first_line_of_error(report)}")
        fields = getattr(report, FAILURE_ATTRIBUTE, None)
        if fields is None or not fields["faults"]:
            return
        failure = Failure(**fields)
        test = failure.test
        self._longest_seconds[test] = max(self._longest_seconds[test], report.duration)
        self._failures[test] = min(self._failures.get(test, failure), failure, key=_effort)

    def pytest_keyboard_interrupt(self, excinfo: pytest.ExceptionInfo[BaseException]) -> None:
        """Shrink nothing after Ctrl-C or ``pytest.exit``."""
        # Not after a subclass, with which pytest-xdist ends a run for `-x`.
        self._is_interrupted = excinfo.type in (KeyboardInterrupt, pytest.exit.Exception)

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self) -> None:
        """Shrink before other plugins write their files, which a replay might overwrite."""
        if self._failures and not self._is_interrupted:
            self._show_failures()
        for test, failure in self._failures.items():
            if self._is_interrupted:
                self._conclusions[test] = "not shrunk, because the run was interrupted"
            else:
                self._conclusions[test] = self._shrink(failure)

    def _show_failures(self) -> None:
        """Print the errors, because a time limit may end pytest before it prints its reports."""
        for test, failure in self._failures.items():
            self._show(f"\nto be shrunk: {test}\n{failure.summary}")
        self._show("\n" + "\n".join(self._errors))

    def _shrink(self, failure: Failure) -> str:
        before_test = (self._startup_seconds or 0.0) + self._slowest_setup
        seconds = before_test + self._longest_seconds[failure.test]
        replayer = Replayer(self._config, self._variable, failure.selector, seconds)
        investigation = Investigation(failure, replayer.replay, self._show)
        try:
            self._show(f"\nshrinking {failure.test} with seed {failure.seed}")
            conclusion = investigation.run()
        except KeyboardInterrupt:
            self._is_interrupted = True
            conclusion = investigation.conclude_early()
        smallest = investigation.smallest
        if smallest.page and (problem := write_page(smallest.timeline, smallest.page)):
            return conclusion.replace(smallest.timeline, problem)
        return conclusion

    def _show(self, line: str) -> None:
        reporter: Any = self._config.pluginmanager.get_plugin("terminalreporter")
        if reporter is not None:
            reporter.write_line(line)
            reporter.flush()

    @pytest.hookimpl(trylast=True)
    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        """Print the conclusions below the other reports."""
        for test, conclusion in self._conclusions.items():
            terminalreporter.section(f"shrunk: {test}")
            terminalreporter.line(conclusion)
        if not self._failures:
            terminalreporter.line(
                "nothing to shrink: no test has failed after a random fault of gossip_network."
                " An error in a fixture is not shrunk"
            )


def _first_line_of_error(report: pytest.TestReport) -> str:
    # Only an error with a traceback has a `reprcrash`, which is its place and its message.
    crash = getattr(report.longrepr, "reprcrash", None)
    line, _, _ = str(crash or report.longrepr).strip().partition("\n")
    return line


def _effort(failure: Failure) -> tuple[int, int]:
    # The seed breaks ties, so that the choice does not depend on the order of parallel workers.
    return len(failure.faults), failure.seed
