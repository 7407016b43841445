"""The transport of the guide passes the suite, and carries real processes."""

import errno
import json
import os
import queue
import shutil
import subprocess
import sys
import threading
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
from unix_transport import open_unix_transport

from tests.project.files import ROOT
from tests.project.forked_program import ForkedProgram
from trio_gossip import Key, Keyring

pytestmark = [pytest.mark.long, pytest.mark.sockets]

EXAMPLES = ROOT / "docs" / "examples"
NAMES = ["asyncio", "threads", "trio"]
ENVIRONMENT = {"PYTHONPATH": os.pathsep.join(map(str, [ROOT, ROOT / "transports", EXAMPLES]))}


def test_the_transport_passes_the_suite_without_plugins_or_configuration(socket_folder):
    shutil.copy(EXAMPLES / "test_unix_transport.py", socket_folder)
    environment = {**os.environ, **ENVIRONMENT, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-q", "-W", "error"]
    done = subprocess.run(
        command, cwd=socket_folder, env=environment, capture_output=True, text=True, timeout=300
    )
    assert done.returncode == 0, done.stdout
    assert "77 passed, 3 skipped" in done.stdout
    assert "77 passed, 3 skipped" in (ROOT / "docs" / "guides/write_transport.md").read_text()


async def test_a_live_transport_keeps_its_files_and_a_closed_one_leaves_none(socket_folder):
    async with await open_unix_transport(socket_folder / "a"):
        with pytest.raises(OSError, match=os.strerror(errno.EADDRINUSE)):
            await open_unix_transport(socket_folder / "a")
        assert len(os.listdir(socket_folder)) == 2
    assert os.listdir(socket_folder) == []


def test_two_fastapi_applications_find_each_other(socket_folder, monkeypatch):
    fastapi = pytest.importorskip("fastapi")
    from fastapi.testclient import TestClient
    from unix_app import app, lifespan

    monkeypatch.chdir(socket_folder)
    (socket_folder / "sockets").mkdir()
    Keyring([Key.generate()]).save("cluster.keys")
    monkeypatch.setenv("MEMBER", "a")
    with TestClient(fastapi.FastAPI(lifespan=lifespan)):
        monkeypatch.setenv("MEMBER", "b")
        with TestClient(app) as client:
            client.portal.call(app.state.cluster.wait_member, "a")
            assert client.get("/members").json() == ["a", "b"]


class Processes:
    """The members' processes, and their reports."""

    def __init__(self, folder, stack):
        self.folder = folder
        self.stack = stack
        self.running = {}
        self.reports = queue.Queue()
        self.failures = []

    def start(self, name):
        process = ForkedProgram(Path(__file__).with_name("unix_member.py"), name, cwd=self.folder)
        self.stack.enter_context(process)
        reader = threading.Thread(target=self.read, args=[process])
        reader.start()
        self.stack.callback(reader.join)
        self.stack.callback(process.kill)
        self.running[name] = process

    def read(self, process):
        for line in process.stdout:
            self.reports.put(json.loads(line))

    def wait_for(self, condition):
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            report = self.reports.get(timeout=60)
            if "failed" in report:
                self.failures.append(report)
            elif condition(report):
                return report
        pytest.fail(f"no such report; the last failed calls: {self.failures[-3:]}")

    def wait_until_all_answer(self):
        """Wait until each member knows exactly the running ones, and has called them all."""
        for name in self.running:
            others = sorted(self.running.keys() - {name})
            expected = {"from": name, "answered": others, "others": others}
            self.wait_for(lambda report: report == expected)


def test_three_processes_survive_a_key_rotation_and_kills_under_calls(socket_folder):
    key = Key.generate()
    with ExitStack() as stack:
        members = Processes(socket_folder, stack)
        for name in NAMES:
            Keyring([key]).save(socket_folder / f"{name}.keys")
            members.start(name)
        members.wait_until_all_answer()
        members.failures.clear()  # a member can be called before it has its handler

        print(file=members.running["threads"].stdin, flush=True)
        assert members.wait_for(lambda report: "rotated" in report)["rotated"] == NAMES
        members.wait_until_all_answer()
        assert members.failures == []

        for victim in NAMES:
            process = members.running.pop(victim)
            process.kill()
            process.wait()
            members.wait_until_all_answer()
            members.start(victim)  # with the key that it saved, and over its stale socket files
            members.wait_until_all_answer()
            assert [each for each in members.failures if each["failed"] != victim] == []
            members.failures.clear()
