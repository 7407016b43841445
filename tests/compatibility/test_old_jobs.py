"""Jobs in a cluster with real processes of the last release that ran them by rank alone."""

import json
import os
import subprocess
import sys
import threading
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.compatibility.job_worker import KEYS
from tests.compatibility.mixed import PATIENCE, lasting_port
from tests.compatibility.versions import importing_from, unpack
from tests.project.files import ROOT
from trio_gossip._runtime.jobs.ranking import Ranking

pytestmark = [pytest.mark.sockets, pytest.mark.long]

WORKER = Path(__file__).with_name("job_worker.py")


class Workers(ExitStack):
    """Worker processes, and the jobs that each has reported last."""

    def __init__(self, passes):
        super().__init__()
        self.running, self.history = {}, []
        self._passes, self._processes, self._ports = passes, {}, {}
        self._changed = threading.Condition()

    def start(self, name, code):
        port = lasting_port()
        seed = next(iter(self._ports.values()), port)
        self._ports[name] = port
        process = self._processes[name] = self.enter_context(
            subprocess.Popen(
                [sys.executable, WORKER, name, str(port), str(seed), self._passes],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                env=os.environ | importing_from(code),
            )
        )
        reader = threading.Thread(target=self._read, args=(name, process))
        reader.start()
        self.callback(reader.join)
        self.callback(process.kill)

    def leave(self, name):
        del self._ports[name]
        self._processes[name].stdin.close()
        assert self._processes[name].wait(PATIENCE) == 0

    def _read(self, name, process):
        for line in process.stdout:
            with self._changed:
                self.running[name] = set(json.loads(line))
                self.history.append((name, self.running[name]))
                self._changed.notify_all()

    def owned(self):
        ranking = Ranking(tuple(sorted(self._ports)))
        return {
            name: {key for key in KEYS if ranking.owners(key, 1) == [name]} for name in self._ports
        }

    def wait_until_each_job_runs_at_its_owner(self):
        owned = self.owned()
        assert all(owned.values())
        with self._changed:
            self._changed.wait_for(lambda: owned.items() <= self.running.items(), PATIENCE)
            assert {name: self.running.get(name) for name in owned} == owned


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    return unpack("0.3", tmp_path_factory.mktemp("old"))


@pytest.mark.parametrize("passes", ["streams", "datagrams"])
def test_each_job_runs_at_its_owner_through_a_rolling_update(old, passes):
    with Workers(passes) as workers:
        for name, code in (("a", old), ("b", ROOT), ("c", ROOT)):
            workers.start(name, code)
            workers.wait_until_each_job_runs_at_its_owner()
        of_old = workers.owned()["a"]
        assert not any(jobs & of_old for name, jobs in workers.history if name != "a")
        workers.leave("a")
        workers.wait_until_each_job_runs_at_its_owner()
        workers.start("a", old)  # a rollback
        workers.wait_until_each_job_runs_at_its_owner()
