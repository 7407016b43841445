"""The manual's servers start on a new host while DNS is down, and serve once it is back.

Another host has the keys. Nothing listens at the name server's address until a test starts it, so
lookups fail at once. The cases with a ``start_timeout`` of None run the recipes with the default.
"""

import re
from contextlib import contextmanager

import pytest

from tests.hosts import hosts
from tests.project.files import ROOT
from tests.project.terminal import PATIENT_UVICORN
from tests.project.tutorial import app_after
from tests.servers.guide import server_script
from tests.servers.server_host import ServerHost, read_until
from tests.tiers import slow

pytestmark = [pytest.mark.sockets, pytest.mark.long]

SHORT = 0.2
"""A ``start_timeout`` that spares a test the default's 15 seconds."""

OLD_HOST = "10.9.0.1"

OLD_MEMBER = """
import threading
from trio_gossip import start_member

with start_member(cluster="shop", env=True) as cluster:
    cluster.shared.set_json("flag/beta", True)
    cluster.expiring("revoked", ttl=3600).set_json("stolen", True)
    print("written")
    threading.Event().wait()
"""

CLIENT = """
import http.client, sys, time

seen = set()
successes = 0
while successes < 20:  # in a row, which no worker that is still waiting would allow
    connection = http.client.HTTPConnection("127.0.0.1", 8000)
    try:
        connection.request("GET", sys.argv[1])
    except ConnectionRefusedError:
        time.sleep(0.05)
        continue
    response = connection.getresponse()
    body = response.read().decode().replace(" ", "").strip()
    outcome = body if response.status == 200 else response.status
    if outcome not in seen:
        seen.add(outcome)
        print(outcome)
    if response.status == 200:
        successes += 1
    else:
        successes = 0
        time.sleep(0.05)
"""
"""Prints each new outcome: the body of a success, or the status of a failure."""

WORKER_START = re.compile("Started server process|Booting worker")


@contextmanager
def new_host(folder, start_timeout):
    edits = {"env=True": f"env=True, start_timeout={start_timeout}"} if start_timeout else {}
    old_folder = folder / "old"
    old_folder.mkdir()
    with (
        hosts(2, "10.9.0.{}/24") as (first, second),
        ServerHost(old_folder, first, seed=OLD_HOST, name_server="127.0.0.1") as old,
        ServerHost(folder, second, seed="seeds.test", name_server="127.0.0.1", edits=edits) as new,
    ):
        read_until(old.python("-c", OLD_MEMBER), "written")
        new.variables |= PATIENT_UVICORN
        yield new


def start_name_server(host):
    program = ROOT / "tests/project/name_server.py"
    host.python(program, "127.0.0.1", f"seeds.test={OLD_HOST}").expect("listening")


def start_tutorial(host):
    for package in ("fastapi", "uvicorn"):
        pytest.importorskip(package)
    host.save("app.py", app_after(3))
    host.variables["TRIO_GOSSIP_STORE"] = "~/gossip.db"
    return host.serve("uvicorn app:app --port 8000 --workers 2")


def start_tokens(host):
    for package in ("flask", "gunicorn"):
        pytest.importorskip(package)
    examples = ROOT / "docs/examples"
    host.save("recipes.py", (examples / "recipes.py").read_text())
    program = (examples / "tokens_app.py").read_text()
    host.save("tokens_app.py", program)
    host.variables["TRIO_GOSSIP_STORE"] = "~/gossip.db"
    (command,) = re.findall(r"gunicorn tokens_app.*", program)
    return host.serve(command)


def start_recipe(host, recipe):
    """Start a server, and return it with the path of a read and its correct response."""
    if recipe == "tokens":
        return start_tokens(host), "/check/stolen", '{"revoked":true}'
    server = start_tutorial(host) if recipe == "tutorial" else host.serve(server_script(recipe))
    return server, "/flags/beta", '{"beta":true}'


@pytest.mark.parametrize(
    ("recipe", "start_timeout"),
    [
        ("FastAPI", SHORT),
        ("tokens", SHORT),
        slow("tutorial", None),
        slow("Django", SHORT),
        slow("Flask", SHORT),
        slow("Jobs and subscribers under gunicorn", None),
    ],
)
def test_a_web_server_responds_with_503_until_dns_is_back(tmp_path, recipe, start_timeout):
    with new_host(tmp_path, start_timeout) as host:
        server, path, correct = start_recipe(host, recipe)
        client = host.python("-c", CLIENT, path)
        client.expect("503")
        log = ""
        while len(WORKER_START.findall(log)) < 2:  # one worker can respond before the other starts
            log += server.read_line() + "\n"

        start_name_server(host)
        assert client.read_all() == correct

        server.kill()
        log += server.read_all()
    assert "DNS gives no answer for the seed seeds.test" in log
    assert len(WORKER_START.findall(log)) == 2, log
    assert "Traceback" not in log, log


@pytest.mark.parametrize("start_timeout", [SHORT, slow(None)])
def test_a_celery_task_retries_until_dns_is_back(tmp_path, start_timeout):
    with new_host(tmp_path, start_timeout) as host:
        server = host.serve(server_script("Celery"), "--loglevel=INFO")
        queue_task = "import celery_app; celery_app.get_flag.delay('beta')"
        assert host.python("-c", queue_task).wait() == 0
        retry = read_until(server, "retry: Retry in").splitlines()[-1]
        assert "DNS gives no answer for the seed seeds.test" in retry

        start_name_server(host)
        assert read_until(server, "succeeded in").endswith(": True")
