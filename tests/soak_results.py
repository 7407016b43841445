"""The pytest plugin of a soak's round, which reports each result as soon as it is known.

pytest's own summary comes only after many minutes, and never if pytest crashes.
"""

import json
import time
from pathlib import Path

import pytest


def pytest_addoption(parser):
    parser.addoption("--soak-results", type=Path, help="file that gets one JSON line per result")
    parser.addoption("--soak-until", type=float, help="Unix time after which tests are skipped")


def pytest_configure(config):
    if not hasattr(config, "workerinput"):  # xdist's workers report to their controller
        config.pluginmanager.register(Recorder(config))


def pytest_runtest_setup(item):
    if time.time() >= item.config.getoption("--soak-until"):
        pytest.skip("the soak's time is up")


class Recorder:
    """A plugin that appends each result to a file, and prints each failure."""

    def __init__(self, config):
        self.config = config

    def pytest_collectreport(self, report):
        if report.failed:
            self._record(report)

    def pytest_runtest_logreport(self, report):
        if report.when == "call" or not report.passed:
            self._record(report)

    def _record(self, report):
        with self.config.getoption("--soak-results").open("a") as results:
            print(json.dumps([report.nodeid, report.outcome]), file=results)
        if report.failed:
            terminal = self.config.get_terminal_writer()
            terminal.line(f"\nFAILED {report.nodeid}\n{report.longreprtext}")
            for title, text in report.sections:
                terminal.line(f"-- {title}\n{text}")
            terminal.flush()
