"""Members in real servers leave gracefully when the server stops or reloads the application."""

import fcntl
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple
from urllib.error import URLError
from urllib.request import urlopen

import pytest

from tests.project.terminal import PATIENT_UVICORN
from tests.tiers import only_in_ci
from trio_gossip import GossipError, MemberFailed, MemberLeft, start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

SOON = 30

RELOADING_UVICORN = "uvicorn --port=0 --reload programs:asgi"
DJANGO = "django runserver 127.0.0.1:{}"

UVICORN = "uvicorn --port=0 busy:asgi"
GUNICORN = "gunicorn --bind=127.0.0.1:{}"
HOOKED = f"{GUNICORN} --config=busy.py busy:wsgi"
GRANIAN = "granian --host=127.0.0.1 --port={}"


class Case(NamedTuple):
    """A command for ``python -m``, and the variants of the applications in ``busy.py``."""

    command: str
    variants: str = ""
    workers: int = 1
    needs_request: bool = False


CASES = {
    "uvicorn": Case(UVICORN),
    "uvicorn, workers, run_": Case(f"{UVICORN} --workers=2", "run_", workers=2),
    "uvicorn, Sentry, run_": Case(UVICORN, "sentry run_"),
    "gunicorn sync": Case(HOOKED),
    "gunicorn sync, run_": Case(HOOKED, "run_"),
    "gunicorn sync, max-requests": Case(f"{HOOKED} --max-requests=1"),
    "gunicorn gthread, first request": Case(
        f"{GUNICORN} --threads=2 --preload busy:wsgi", needs_request=True
    ),
    "gunicorn gthread, run_": Case(f"{HOOKED} --threads=2 --workers=2", "run_", workers=2),
    "gunicorn gthread, max-requests, run_": Case(f"{HOOKED} --threads=2 --max-requests=1", "run_"),
    "gunicorn, uvicorn": Case(f"{GUNICORN} --worker-class=uvicorn_worker.UvicornWorker busy:asgi"),
    "Hypercorn": Case("hypercorn --bind=127.0.0.1:{} --workers=2 busy:asgi", workers=2),
    "Granian ASGI": Case(f"{GRANIAN} --interface=asgi busy:asgi"),
    "Granian WSGI, run_": Case(
        f"{GRANIAN} --interface=wsgi --blocking-threads=2 busy:wsgi", "run_", needs_request=True
    ),
    "Celery": Case("celery --app=tasks worker --concurrency=1 --without-mingle"),
    "script": Case("busy"),
    "script, asyncio": Case("busy asyncio"),
}


class Server:
    """A server that runs the applications in its own directory, and a member that observes it."""

    def __init__(self, folder, watcher, events):
        self.folder = folder
        self.watcher = watcher
        self.events = events
        self.departures = {}
        self.port = _find_port()
        self.environment = os.environ | {
            **PATIENT_UVICORN,
            "SEED": str(watcher.local.address),
            "PYTHONPATH": os.pathsep.join([str(folder), *sys.path]),
            "DJANGO_SETTINGS_MODULE": "site_of_django",
        }

    @contextmanager
    def run(self, command):
        """Start the server in its own process group, as a terminal does."""
        module, *options = command.format(self.port).split()
        if not (self.folder / f"{module}.py").exists():
            pytest.importorskip(module)
        with (self.folder / "log").open("w") as log:
            process = subprocess.Popen(
                [sys.executable, "-m", module, *options],
                cwd=self.folder,
                env=self.environment,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        try:
            yield process
            process.wait(SOON)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            print(self.log())

    def log(self):
        return (self.folder / "log").read_text()

    def request(self):
        """Make one request, as soon as the server listens."""
        deadline = time.monotonic() + SOON
        while True:
            try:
                return urlopen(f"http://127.0.0.1:{self.port}", timeout=SOON).close()
            except (URLError, ConnectionError):
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.05)

    def names(self):
        return {member.name for member in self.watcher.members()} - {"watcher"}

    def wait_members(self, number, *, ask):
        """Wait until ``number`` workers have joined.

        Some servers need a request to start a member.
        """
        while len(self.names()) < number:
            if ask:
                self.request()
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
                time.sleep(0.05)
        return name

    def read_event(self):
        event = next(self.events)
        if isinstance(event, MemberLeft | MemberFailed):
            self.departures[event.member.name] = type(event)

    def wait_departures(self, names):
        while names - {*self.departures}:
            self.read_event()
        return self.departures

    def wait_shared(self, **values):
        shared = self.watcher.shared
        with shared.changes() as changes:
            while any(shared.get(key) != value for key, value in values.items()):
                next(changes)

    def wait_exit(self, name):
        """Wait until a worker of ``busy.py`` has exited, which unlocks its file."""
        with (self.folder / name).open() as file:
            fcntl.flock(file, fcntl.LOCK_SH)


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


IN_CI = ["uvicorn", "gunicorn sync", "Hypercorn", "Granian ASGI", "Celery", "script"]
"""One case of each server."""


@pytest.mark.parametrize("name", only_in_ci(IN_CI, list(CASES)))
def test_a_stopped_worker_finishes_its_work_and_leaves_without_an_error(server, name):
    case = CASES[name]
    if "sentry" in case.variants:
        pytest.importorskip("sentry_sdk")
    server.environment["VARIANTS"] = case.variants
    is_recycled = "--max-requests" in case.command
    with ThreadPoolExecutor() as pool, (server.folder / "gate").open("w") as gate:
        fcntl.flock(gate, fcntl.LOCK_EX)
        with server.run(case.command) as process:
            names = server.wait_members(case.workers, ask=case.needs_request)
            (busy,) = (member.name for member in server.watcher.members() if member.tags)
            server.wait_shared(run=b"begun", singleton=b"begun")
            call = pool.submit(server.watcher.ask, busy, "call")
            server.wait_shared(call=b"begun")

            server.request() if is_recycled else process.terminate()
            server.wait_shared(singleton=b"stopping")
            for name in names - {busy}:  # Hypercorn then signals its other workers twice
                pool.submit(server.wait_exit, name).result(SOON)
            gate.close()

            assert call.result() == b"done"
            if is_recycled:
                server.wait_departures(names)
                names |= server.wait_members(1, ask=False)
                process.terminate()
    assert server.wait_departures(names) == dict.fromkeys(names, MemberLeft)
    written = {key: server.watcher.shared.get(key) for key in ("call", "run", "singleton")}
    assert written == dict.fromkeys(written, b"done")
    assert not re.search(r"ERROR|CRITICAL|Traceback|\wError\b|cut off", server.log())


@pytest.mark.parametrize(
    "command",
    [pytest.param(RELOADING_UVICORN, id="uvicorn"), pytest.param(DJANGO, id="django")],
)
def test_a_worker_leaves_on_reload_and_at_ctrl_c(server, command):
    ask = command is DJANGO
    with server.run(command) as process:
        server.wait_members(1, ask=ask)
        first = server.trigger_reload()
        (second,) = server.wait_members(1, ask=ask)
        os.killpg(process.pid, signal.SIGINT)
    assert server.wait_departures({first, second}) == {first: MemberLeft, second: MemberLeft}


def test_a_notebook_cell_can_be_rerun_and_changed_settings_need_a_close(server, monkeypatch):
    jupyter = pytest.importorskip("jupyter_client")
    start = "import programs; from trio_gossip import start_member; "
    start += "a = start_member(**programs.arguments()"
    manager, client = jupyter.manager.start_new_kernel(
        cwd=str(server.folder), env=server.environment
    )
    try:
        edited = f"{start}, tags={{'role': 'web'}})"
        cells = (f"{start})", f"{start})", edited, "assert a.is_running; a.close()", edited)
        replies = [client.execute_interactive(cell, timeout=SOON)["content"] for cell in cells]
        assert [reply["status"] for reply in replies] == ["ok", "ok", "error", "ok", "ok"]
        assert "differs in tags:" in replies[2]["evalue"]
        (name,) = server.names()
        assert server.wait_departures({name}) == {name: MemberLeft}
        assert server.watcher.wait_member(name).tags == {"role": "web"}
        server.departures.clear()
    finally:
        client.stop_channels()
        manager.shutdown_kernel()
    assert server.wait_departures({name}) == {name: MemberLeft}
