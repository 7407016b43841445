"""Members in real servers leave gracefully when the server stops or reloads the application."""

import os
import shutil
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.error import URLError
from urllib.request import urlopen

import pytest

from trio_gossip import GossipError, MemberFailed, MemberLeft, start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

SOON = 30

UVICORN = ("uvicorn", "--port=0", "programs:asgi")
GUNICORN = ("gunicorn", "--bind=127.0.0.1:{}", "--workers=2")
UVICORN_WORKER = "--worker-class=uvicorn_worker.UvicornWorker"
DJANGO = ("django", "runserver", "127.0.0.1:{}")
CELERY = ("celery", "--app=tasks", "worker", "--concurrency=1")


class Server:
    """A server that runs the applications in its own directory, and a member that observes it."""

    def __init__(self, folder, watcher, events):
        self.folder = folder
        self.watcher = watcher
        self.events = events
        self.departures = {}
        self.port = _find_port()
        self.environment = os.environ | {
            "SEED": str(watcher.local.address),
            "PYTHONPATH": os.pathsep.join([str(folder), *sys.path]),
            "DJANGO_SETTINGS_MODULE": "site_of_django",
        }

    @contextmanager
    def run(self, module, *options):
        """Start the server in its own process group, as a terminal does."""
        pytest.importorskip(module)
        process = subprocess.Popen(
            [sys.executable, "-m", module, *(each.format(self.port) for each in options)],
            cwd=self.folder,
            env=self.environment,
            start_new_session=True,
        )
        try:
            yield process
            process.wait(SOON)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)

    def names(self):
        return {member.name for member in self.watcher.members()} - {"watcher"}

    def wait_members(self, number, *, ask):
        """Wait until ``number`` workers have joined.

        Some servers need a request to start a member.
        """
        while len(self.names()) < number:
            if ask:
                with suppress(URLError, ConnectionError):
                    urlopen(f"http://127.0.0.1:{self.port}", timeout=SOON).close()
            else:
                self.read_event()
        return self.names()

    def trigger_reload(self):
        """Modify a source file repeatedly until the only worker reloads."""
        (name,) = self.names()
        path = self.folder / "programs.py"
        with suppress(GossipError):
            while name in self.names():
                os.utime(path, (0, path.stat().st_mtime + 1))
                self.watcher.ping(name)
        return name

    def read_event(self):
        event = next(self.events)
        if isinstance(event, MemberLeft | MemberFailed):
            self.departures[event.member.name] = type(event)

    def wait_departures(self, names):
        while names - {*self.departures}:
            self.read_event()
        return self.departures


def _find_port():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        return taken.getsockname()[1]


@pytest.fixture
def server(tmp_path):
    for path in Path(__file__).parent.glob("*.py"):
        shutil.copy(path, tmp_path)
    with start_member("watcher", "127.0.0.1:0") as watcher:
        watcher = watcher.within(SOON)
        with watcher.events() as events:
            yield Server(tmp_path, watcher, events)


@pytest.mark.parametrize(
    ("command", "workers"),
    [
        pytest.param(UVICORN, 1, id="uvicorn"),
        pytest.param((*UVICORN, "--workers=2"), 2, id="uvicorn, workers"),
        pytest.param((*GUNICORN, "programs:wsgi"), 2, id="gunicorn"),
        pytest.param((*GUNICORN, "programs:wsgi", "--preload"), 2, id="gunicorn, preload"),
        pytest.param((*GUNICORN, "programs:wsgi", "--threads=2"), 2, id="gunicorn, threads"),
        pytest.param((*GUNICORN, "programs:asgi", UVICORN_WORKER), 2, id="gunicorn, uvicorn"),
    ],
)
def test_workers_finish_their_calls_and_leave_at_sigterm(server, command, workers):
    with server.run(*command) as process, ThreadPoolExecutor() as pool:
        names = server.wait_members(workers, ask="programs:wsgi" in command)
        with server.watcher.shared.changes() as changes:
            calls = [pool.submit(server.watcher.ask, name, "slow") for name in names]
            while len(server.watcher.shared.items()) < workers:
                next(changes)
        process.terminate()
        assert [call.result() for call in calls] == [b"done"] * workers
    assert server.wait_departures(names) == dict.fromkeys(names, MemberLeft)


@pytest.mark.parametrize(
    "command",
    [pytest.param((*UVICORN, "--reload"), id="uvicorn"), pytest.param(DJANGO, id="django")],
)
def test_a_worker_leaves_on_reload_and_at_ctrl_c(server, command):
    ask = command is DJANGO
    with server.run(*command) as process:
        server.wait_members(1, ask=ask)
        first = server.trigger_reload()
        (second,) = server.wait_members(1, ask=ask)
        os.killpg(process.pid, signal.SIGINT)
    assert server.wait_departures({first, second}) == {first: MemberLeft, second: MemberLeft}


def test_a_celery_worker_leaves_at_sigterm(server):
    for name in ("queue", "control"):
        (server.folder / name).mkdir()
    with server.run(*CELERY) as process:
        sending = [sys.executable, "-c", "import tasks; tasks.be_member.delay()"]
        subprocess.run(sending, cwd=server.folder, env=server.environment, check=True)
        names = server.wait_members(1, ask=False)
        process.terminate()
    assert server.wait_departures(names) == dict.fromkeys(names, MemberLeft)


def test_a_notebook_cell_can_be_rerun_and_changed_settings_restart_the_member(server, monkeypatch):
    jupyter = pytest.importorskip("jupyter_client")
    start = "import programs; from trio_gossip import start_member; "
    start += "a = start_member(**programs.arguments()"
    manager, client = jupyter.manager.start_new_kernel(
        cwd=str(server.folder), env=server.environment
    )
    try:
        for cell in (f"{start})", f"{start})", f"{start}, tags={{'role': 'web'}})"):
            assert client.execute_interactive(cell, timeout=SOON)["content"]["status"] == "ok"
        (name,) = server.names()
        assert server.wait_departures({name}) == {name: MemberLeft}
        assert server.watcher.wait_member(name).tags == {"role": "web"}
        server.departures.clear()
    finally:
        client.stop_channels()
        manager.shutdown_kernel()
    assert server.wait_departures({name}) == {name: MemberLeft}
