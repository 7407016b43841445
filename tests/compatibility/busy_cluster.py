"""Real processes of ``busy_member.py``, which a test replaces one by one, and their reports."""

import json
import threading
from collections import defaultdict
from contextlib import ExitStack
from itertools import permutations
from pathlib import Path

from tests.compatibility.mixed import PATIENCE
from tests.project.forked_program import ForkedProgram

PROGRAM = Path(__file__).with_name("busy_member.py")


class BusyCluster(ExitStack):
    """The processes of one cluster. Each has a name of its own, even if its member's name returns.

    Every wait fails at once if a process exits that was not told to.

    Args:
        folder: The working directory of all processes.
        prefix: The words before each command, such as those that enter a network namespace.

    Attributes:
        reports: The values that each process has reported, by event, in the order of the starts.
        confirmed_before: For each process, the keys that had been confirmed when it was started.
    """

    def __init__(self, folder, prefix=()):
        super().__init__()
        self.reports = {}
        self.confirmed_before = {}
        self._folder = folder
        self._prefix = prefix
        self._running = {}
        self._seeds = {}
        self._exited = set()
        self._changed = threading.Condition()

    def start(self, name, code, options):
        """Start a member, and wait until it takes part in the traffic."""
        self.launch(name, code, options)
        self._wait_for_traffic()

    def launch(self, name, code, options):
        """Start a member without waiting. Its seeds are the running members with a ``bind``."""
        options = options | {"join": list(self._seeds.values())}
        with self._changed:
            self.confirmed_before[name] = set(self.all("confirmed"))
            self.reports[name] = defaultdict(list)
        process = ForkedProgram(
            PROGRAM, name, json.dumps(options), code=code, cwd=self._folder, prefix=self._prefix
        )
        self.enter_context(process)
        reader = threading.Thread(target=self._read, args=(name, process))
        reader.start()
        self.callback(reader.join)
        self.callback(process.kill)
        self._running[name] = (process, reader)
        if "bind" in options:
            self._seeds[name] = options["bind"]

    def end_traffic(self, name):
        """Make a member finish its calls and writes, but stay in the cluster."""
        process, _ = self._running[name]
        print(file=process.stdin, flush=True)
        self._wait(lambda: self.reports[name]["traffic ended"])

    def wait_until_not_ready(self, name):
        self._wait(lambda: self.reports[name]["not ready"])

    def stop(self, name):
        """Make a member leave, and wait until the others have its last message."""
        process, reader = self._running.pop(name)
        self._seeds.pop(name, None)
        process.stdin.close()
        assert process.wait(PATIENCE) == 0
        reader.join()
        last = self.reports[name]["round"][-1]
        self._wait(lambda: all(last in self.reports[it][f"from {name}"] for it in self._running))

    def all(self, event):
        return [value for report in self.reports.values() for value in report[event]]

    def rounds(self):
        """Return the key of each round of traffic that a process has finished."""
        return [f"{name}/{n}" for name, report in self.reports.items() for n in report["round"]]

    def _wait_for_traffic(self):
        """Wait until each kind of load has reached all members, and both jobs have run."""
        names = self._running
        reports = self.reports
        runs = len(self.all("period"))
        confirmed = {name: len(reports[name]["confirmed"]) for name in names}
        self._wait(lambda: all(reports[a]["version"] for a in names))  # has imported its code
        self._wait(lambda: all(reports[a]["keys"] for a in names))  # is ready
        self._wait(lambda: all(reports[a][f"from {b}"] for a in names for b in names))
        self._wait(lambda: all(reports[a][f"reversed for {b}"] for a, b in permutations(names, 2)))
        self._wait(lambda: all(reports[a]["present"][-1:] == [sorted(names)] for a in names))
        self._wait(lambda: all(len(reports[a]["confirmed"]) > confirmed[a] for a in names))
        self._wait(lambda: len(self.all("period")) > runs)
        self._wait(lambda: len(self.all("leading")) > len(self.all("led")))

    def _read(self, name, process):
        for line in process.stdout:
            event, value = json.loads(line)
            with self._changed:
                self.reports[name][event].append(value)
                self._changed.notify_all()
        with self._changed:
            self._exited.add(name)
            self._changed.notify_all()

    def _wait(self, condition):
        with self._changed:
            is_in_time = self._changed.wait_for(lambda: self._crashed() or condition(), PATIENCE)
            assert not self._crashed(), f"{self._crashed()} exited unexpectedly"
            assert is_in_time, f"the wait timed out with {list(self._running)}"

    def _crashed(self):
        return self._exited.intersection(self._running)
