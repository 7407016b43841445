"""No server of the guide to frameworks kills a worker whose member is slow to start.

Each server runs on the first host of its cluster, with default timeouts. ``-s`` shows how long the
first response took.
"""

import shlex
import time

import pytest

from tests.hosts import hosts
from tests.project.terminal import split_session
from tests.servers.guide import block, server_script
from tests.servers.server_host import ServerHost, read_until
from tests.tiers import only_in_ci

pytestmark = [pytest.mark.sockets, pytest.mark.long]

SILENT_HOST = "10.9.0.2"
SEEDS = {"silent seed": SILENT_HOST, "DNS down": "seeds.test"}
WARNINGS = {"silent seed": SILENT_HOST, "DNS down": "start_timeout"}
"""A part of what a member logs under each fault. It shows that the fault has had its effect."""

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


@pytest.fixture
def host(tmp_path, fault):
    """A host with the guide's examples. Its seed or name server is a host that drops everything."""
    with hosts(2, "10.9.0.{}/24") as (first, silent):
        silent.raise_firewall()
        with ServerHost(tmp_path, first, seed=SEEDS[fault], name_server=SILENT_HOST) as host:
            yield host


def use_redis_as_broker(host):
    """Replace the example's directory, with which Celery puts no limit on a start."""
    pytest.importorskip("redis")
    read_until(host.start("redis-server", "--bind", "127.0.0.1"), "Ready to accept")
    host.variables["CELERY_BROKER_URL"] = "redis://127.0.0.1"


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
    server = host.serve(server_script(heading))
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
    use_redis_as_broker(host)
    if start == "early":
        with (tmp_path / "celery_app.py").open("a") as file:
            file.write(block("Start the member before the first task", "python"))
    began = time.monotonic()
    # Celery limits only the start of a replacement, and a neighbour would shorten that.
    options = ["--concurrency=1", "--max-tasks-per-child=1", "--loglevel=INFO"]
    server = host.serve(server_script("Celery"), *options)
    ((command, _),) = split_session(block("Celery", "console"))
    _, *queue_task = shlex.split(command)
    for _ in range(2):
        assert host.python(*queue_task).wait() == 0

    for process in ("first", "second"):
        assert WARNINGS[fault] in read_until(server, "succeeded in")
        print(f"Celery {start}, {fault}: {process} task after {time.monotonic() - began:.1f} s")
