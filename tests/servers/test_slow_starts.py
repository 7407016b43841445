"""No server of the guide to frameworks kills a worker whose member is slow to start.

Each server runs on the first host of its cluster, with default timeouts. ``-s`` shows how long the
first response took.
"""

import os
import shlex
import sys
import time
from base64 import b64encode
from contextlib import ExitStack

import pytest

from tests.hosts import hosts
from tests.project.pages import DOCS, code_blocks
from tests.project.terminal import Program, split_session
from tests.tiers import only_in_ci

pytestmark = [pytest.mark.sockets, pytest.mark.long]

PAGE = (DOCS / "guides/frameworks.md").read_text()

SILENT_HOST = "10.9.0.2"
SEEDS = {"silent seed": SILENT_HOST, "DNS down": "seeds.test"}
WARNINGS = {"silent seed": SILENT_HOST, "DNS down": "start_timeout"}
"""A part of what a member logs under each fault. It shows that the fault has had its effect."""

WITH_RESOLVER = ["unshare", "--mount", "sh", "-c"]
WITH_RESOLVER += ['mount --bind resolv.conf /etc/resolv.conf && exec "$@" 2>&1', "sh"]

PRINT_STATUS = """
import http.client, time

while True:
    connection = http.client.HTTPConnection("127.0.0.1", 8000)
    try:
        connection.request("GET", "/shorten/gossiping")
        break
    except ConnectionRefusedError:
        time.sleep(0.05)
print(connection.getresponse().status)
"""

WORKER_STARTS = {"uvicorn": "Started server process", "gunicorn": "Booting worker"}


def block(heading, language):
    """Return the first code block in a language after a heading."""
    return code_blocks(PAGE.partition(f"# {heading}\n")[2], language)[0]


class FirstHost(ExitStack):
    """A host with the guide's examples. Its seed or name server is a host that drops everything."""

    def __init__(self, folder, fault):
        super().__init__()
        self._folder = folder
        self._variables = {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "TRIO_GOSSIP_JOIN": SEEDS[fault],
            "TRIO_GOSSIP_KEY": b64encode(os.urandom(32)).decode(),
        }
        (folder / "resolv.conf").write_text(f"nameserver {SILENT_HOST}\n")
        for path in (DOCS / "examples/frameworks").glob("*.py"):
            # The guide says so for a cluster of several hosts.
            (folder / path.name).write_text(path.read_text().replace('bind="127.0.0.1", ', ""))

    def connect(self):
        self._host, silent = self.enter_context(hosts(2, "10.9.0.{}/24"))
        silent.raise_firewall()

    def start(self, *command):
        isolated = [*self._host.prefix, *WITH_RESOLVER, *command]
        program = Program(isolated, self._folder, self._variables)
        self.callback(program.kill)
        return program

    def python(self, *arguments):
        return self.start(sys.executable, *arguments)

    def use_redis_as_broker(self):
        """Replace the example's directory, with which Celery puts no limit on a start."""
        pytest.importorskip("redis")
        read_until(self.start("redis-server", "--bind", "127.0.0.1"), "Ready to accept")
        self._variables["CELERY_BROKER_URL"] = "redis://127.0.0.1"

    def serve(self, heading, *options):
        install, command = block(heading, "sh").splitlines()
        for package in install.removeprefix("pip install ").split():
            pytest.importorskip(package)
        return self.python("-m", *shlex.split(command), *options)


@pytest.fixture
def host(tmp_path, fault):
    with FirstHost(tmp_path, fault) as host:
        host.connect()
        yield host


def read_until(server, text):
    lines = [server.read_line()]
    while text not in lines[-1]:
        assert "Timed out waiting for UP message" not in lines[-1]  # Celery has killed a process
        lines.append(server.read_line())
    return "\n".join(lines)


@pytest.mark.slow
@pytest.mark.parametrize("fault", SEEDS)
@pytest.mark.parametrize(
    ("heading", "name"),
    [
        ("FastAPI", "uvicorn"),
        ("Django", "gunicorn"),
        ("Flask", "gunicorn"),
        ("Jobs and subscribers under gunicorn", "gunicorn"),
    ],
)
def test_a_web_server_responds_with_its_first_workers(host, fault, heading, name):
    began = time.monotonic()
    server = host.serve(heading)
    host.python("-c", PRINT_STATUS).expect("503")  # the cluster has no backend
    print(f"{heading}, {fault}: first response after {time.monotonic() - began:.1f} s")

    server.process.terminate()
    log = server.read_all()
    assert WARNINGS[fault] in log
    assert log.count(WORKER_STARTS[name]) == 2, log
    assert "SIGKILL" not in log


@pytest.mark.needs("Redis")
@pytest.mark.parametrize("fault", only_in_ci(["silent seed"], list(SEEDS)))
@pytest.mark.parametrize("start", only_in_ci(["early"], ["early", "with a task"]))
def test_celery_replaces_its_only_pool_process(host, tmp_path, fault, start):
    host.use_redis_as_broker()
    if start == "early":
        with (tmp_path / "celery_app.py").open("a") as file:
            file.write(block("Start the member before the first task", "python"))
    began = time.monotonic()
    # Celery limits only the start of a replacement, and a neighbour would shorten that.
    server = host.serve("Celery", "--concurrency=1", "--max-tasks-per-child=1", "--loglevel=INFO")
    ((command, _),) = split_session(block("Celery", "console"))
    _, *queue_task = shlex.split(command)
    for _ in range(2):
        assert host.python(*queue_task).wait() == 0

    for process in ("first", "second"):
        assert WARNINGS[fault] in read_until(server, "succeeded in")
        print(f"Celery {start}, {fault}: {process} task after {time.monotonic() - began:.1f} s")
