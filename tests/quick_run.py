"""The pytest plugin of ``make test``, whose tests are so short that pytest's own work matters.

With xdist's usual schedulers, every worker collects the whole suite, which takes as long as running
a sixth of it. Here each file belongs to one worker, and the others do not import it.
"""

import faulthandler
import math
import os
import sys
import time
import zlib

from xdist.scheduler import EachScheduling

HANG_SECONDS = 300
"""Seconds after which a test counts as hung. The slowest quick tests take a few seconds."""

RESTART_SECONDS = 1
"""Minimum seconds between two starts of the watchdog."""


def pytest_configure(config):
    if worker := getattr(config, "workerinput", None):
        number = int(worker["workerid"].removeprefix("gw"))
        config.pluginmanager.register(OwnFiles(config.rootpath, number, worker["workercount"]))
        config.pluginmanager.register(Watchdog())
    else:
        config.option.maxworkerrestart = "0"  # a replacement would have the files of another number
        config.pluginmanager.register(Totals())


def pytest_xdist_make_scheduler(config, log):
    """Let each worker run all that it has collected."""
    return EachScheduling(config, log)


class OwnFiles:
    """A plugin that restricts a worker to its share of the files."""

    def __init__(self, root, number, workers):
        self._root = root
        self._number = number
        self._workers = workers

    def _is_own(self, path):
        name = path.relative_to(self._root).as_posix()
        return zlib.crc32(name.encode()) % self._workers == self._number

    def pytest_ignore_collect(self, collection_path):
        if collection_path.suffix == ".py" and not self._is_own(collection_path):
            return True
        return None

    def pytest_collection_modifyitems(self, items):
        """Drop the tests of other files that the command names, which pytest never ignores."""
        items[:] = [item for item in items if self._is_own(item.path)]


class Totals:
    """A plugin that corrects pytest's totals. xdist counts as if all workers had the same tests."""

    def __init__(self):
        self._session = None
        self._total = 0

    def pytest_sessionstart(self, session):
        self._session = session

    def pytest_xdist_node_collection_finished(self, ids):
        self._total += len(ids)

    def pytest_runtest_logstart(self):
        self._session.testscollected = self._total

    def pytest_testnodedown(self, error):
        """Fail the run even if the worker has died while it collected, with no test to blame."""
        if error:
            self._session.testsfailed += 1


class Watchdog:
    """A plugin that ends a hung worker, with the tracebacks of its threads.

    pytest's ``faulthandler_timeout`` starts and joins a thread for each test, which costs more than
    many tests do. Here one thread serves all tests that begin within a second.
    """

    def __init__(self):
        self._stderr = os.dup(sys.__stderr__.fileno())  # pytest redirects it during a test
        self._started_at = -math.inf

    def pytest_runtest_logstart(self):
        now = time.monotonic()
        if now >= self._started_at + RESTART_SECONDS:
            self._started_at = now
            faulthandler.dump_traceback_later(HANG_SECONDS, file=self._stderr, exit=True)

    def pytest_exception_interact(self):
        """Note that pytest has stopped the watchdog, as it does at each failure."""
        self._started_at = -math.inf

    def pytest_unconfigure(self):
        faulthandler.cancel_dump_traceback_later()
        os.close(self._stderr)
