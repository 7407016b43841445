"""Three uvicorn servers with calls and jobs are restarted one by one."""

import os
import signal
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.process.forked import Forked
from trio_gossip import GossipError, start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

SOON = 40
NAMES = ("a", "b", "c")
TAG = "role=worker"
JOBS = [f"job-{number}" for number in range(30)]
CALLERS = 12


class Deployment:
    """The servers, and a member that calls them."""

    def __init__(self, folder, client, stack):
        self.folder = folder
        self.client = client
        self.stack = stack
        self.processes = {}
        self.outcomes = Counter()
        self.is_over = False
        self.changed = threading.Condition()
        (folder / "log").touch()

    def start(self, name):
        variables = {"NAME": name, "SEED": str(self.client.local.address)}
        options = ["--port=0", "--log-level=warning", f"--app-dir={Path(__file__).parent}"]
        imports = "import os, uvicorn; from trio_gossip import open_member"
        main = f"os.chdir({str(self.folder)!r}); uvicorn.main()"
        process = Forked(imports, main, *options, "rolling:asgi", env=os.environ | variables)
        self.processes[name] = self.stack.enter_context(process)

    def stop(self, name):
        self.processes[name].send_signal(signal.SIGTERM)
        self.processes[name].wait(SOON)
        assert self.client.member(name).state == "left"

    def call_steadily(self):
        """Call without ``again`` or ``wait``, so that nothing hides a failure."""
        while not self.is_over:
            try:
                outcome = self.client.ask_any(TAG, "work", b"done").decode()
            except (GossipError, TimeoutError) as error:
                outcome = repr(error)
            with self.changed:
                self.outcomes[outcome] += 1
                self.changed.notify_all()

    def records(self, kind):
        lines = map(str.split, (self.folder / "log").read_text().splitlines())
        return [tuple(words[1:]) for words in lines if words[0] == kind]

    def wait_settled(self):
        """Wait until each job runs at its owner, and two more periods have run."""
        periods = len(self.records("period")) + 2

        def is_settled():
            owners = {key: self.client.owners(key, tag=TAG)[0].name for key in JOBS}
            wanted = Counter((key, str(self.processes[name].pid)) for key, name in owners.items())
            running = Counter(self.records("start")) - Counter(self.records("end"))
            return running == wanted and len(self.records("period")) >= periods

        for name in NAMES:
            self.client.wait_member(name)
        with self.changed:
            assert self.changed.wait_for(is_settled, SOON), self.client.jobs()


def test_a_rolling_update_fails_no_call_and_runs_nothing_twice(tmp_path, capfd):
    pytest.importorskip("uvicorn")
    with start_member("client", "127.0.0.1:0") as client, ExitStack() as stack:
        deployment = Deployment(tmp_path, client.within(SOON), stack)
        for name in NAMES:
            deployment.start(name)
        deployment.client.wait_member("a")
        with ThreadPoolExecutor(CALLERS) as pool:
            callers = [pool.submit(deployment.call_steadily) for _ in range(CALLERS)]
            try:
                deployment.wait_settled()
                for name in NAMES:
                    deployment.stop(name)
                    deployment.start(name)
                    deployment.wait_settled()
            finally:
                deployment.is_over = True
        for caller in callers:
            caller.result()

    assert list(deployment.outcomes) == ["done"]
    assert deployment.records("overlap") == []
    assert len(deployment.records("end")) >= len(JOBS), "every job must have moved"
    periods = deployment.records("period")
    assert len({pid for _, pid in periods}) > 1, "the periodic job must have moved"
    assert max(Counter(period for period, _ in periods).values()) == 1, periods
    assert "cut off" not in capfd.readouterr().err
