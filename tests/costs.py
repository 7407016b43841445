"""A pytest plugin that lists what the tests cost: ``python -m pytest -p tests.costs``. Needs Linux.

The list has a row for each file, or with ``--costs=test`` for each test function, the dearest
first. A fixture counts for the test that creates it or ends it.

The children include all descendants, except orphans, such as the workers of a killed server.
Waiting is the time that is left, and includes the time in which a child stands in line for a core.
"""

import os
import resource
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import pytest

ROWS = 40


def _seconds_of_descendants(process):
    """Return the CPU time of the descendants that nobody has waited for, such as a fork server."""
    seconds = 0.0
    for thread in Path(f"/proc/{process}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):  # it has ended meanwhile
            for child in (thread / "children").read_text().split():
                _, _, fields = Path(f"/proc/{child}/stat").read_text().rpartition(")")
                ticks = fields.split()[11:15]  # utime, stime, cutime and cstime
                seconds += sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")
                seconds += _seconds_of_descendants(child)
    return seconds


class Reading(NamedTuple):
    """The seconds that have passed on each clock, since an arbitrary start."""

    wall: float
    own: float
    children: float
    in_line: float
    """The time in which the main thread could have run, but had no core."""

    @classmethod
    def now(cls):
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        _, nanoseconds_in_line, _ = Path("/proc/self/schedstat").read_text().split()
        return cls(
            wall=time.perf_counter(),
            own=time.process_time(),
            children=children.ru_utime + children.ru_stime + _seconds_of_descendants("self"),
            in_line=int(nanoseconds_in_line) / 1e9,
        )


class Cost(NamedTuple):
    """The seconds of CPU time and of waiting that some cases have taken."""

    cases: int = 0
    own: float = 0.0
    children: float = 0.0
    waiting: float = 0.0

    @classmethod
    def between(cls, start, end):
        spent = Reading(*(after - before for before, after in zip(start, end, strict=True)))
        waiting = spent.wall - spent.own - spent.children - spent.in_line
        return cls(1, spent.own, spent.children, max(0.0, waiting))

    @classmethod
    def total(cls, costs):
        return cls(*map(sum, zip(*costs, strict=True)))


START = pytest.StashKey[Reading]()


def pytest_addoption(parser):
    parser.addoption("--costs", choices=["file", "test"], default="file", help="what a row sums")


def pytest_configure(config):
    if not hasattr(config, "workerinput"):  # xdist's workers report to their controller
        config.pluginmanager.register(Table(config.getoption("--costs")))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item):
    item.stash[START] = Reading.now()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if call.when == "teardown":
        report.cost = list(Cost.between(item.stash[START], Reading.now()))
    return report


class Table:
    """A plugin that gathers the costs, and prints them at the end."""

    def __init__(self, unit):
        self._separator = {"file": "::", "test": "["}[unit]
        self._costs = defaultdict(list)

    def pytest_runtest_logreport(self, report):
        if report.when == "teardown":
            name, _, _ = report.nodeid.partition(self._separator)
            self._costs[name].append(report.cost)

    def pytest_terminal_summary(self, terminalreporter):
        rows = {name: Cost.total(costs) for name, costs in self._costs.items()}
        dearest = sorted(rows.items(), key=lambda row: row[1].own + row[1].children, reverse=True)
        terminalreporter.section("costs, in seconds")
        terminalreporter.line("   cases      CPU children  waiting")
        for name, cost in [("all", Cost.total(rows.values())), *dearest[:ROWS]]:
            seconds = f"{cost.own:8.1f} {cost.children:8.1f} {cost.waiting:8.1f}"
            terminalreporter.line(f"{cost.cases:8} {seconds}  {name}")
