"""The web recipe's liveness probe fails for a member that an error has stopped, and only then."""

import asyncio
import runpy
import subprocess
import sys

import pytest

from tests.cli.processes import environment
from tests.drivers import driver_of
from tests.project.files import ROOT
from tests.project.pages import DOCS, code_blocks
from tests.testing.kit.on_asyncio import on_asyncio
from trio_gossip import start_member

pytestmark = pytest.mark.long


def recipe():
    pytest.importorskip("fastapi")
    return runpy.run_path(str(ROOT / "docs/deploy/web/app.py"))["app"]


async def status(app, path):
    httpx = pytest.importorskip("httpx")
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as client:
        response = await client.get(f"http://web{path}")
    return response.status_code


def test_the_probe_fails_once_an_error_has_stopped_the_member():
    async def run_out_of_memory():
        raise MemoryError

    app = recipe()
    member = start_member(name="web", bind="127.0.0.1:0")
    app.state.cluster = member
    thread = member._thread
    status_before = asyncio.run(status(app, "/livez"))
    thread.soon(lambda: driver_of(thread).nursery.start_soon(run_out_of_memory))
    assert thread.ended.exception(60) is not None
    assert status_before == 200
    assert asyncio.run(status(app, "/livez")) == 503


@on_asyncio
async def test_a_partition_and_a_lapse_of_the_quorum_fail_only_readiness(network):
    app = recipe()
    names = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
    async with network.clusters(*names, quorum=names) as (a, b, c):
        app.state.cluster = a
        await a.wait_ready()
        with network.partitioned(a, {b, c}):
            for _ in range(10):
                await network.run_for(3)
                assert await status(app, "/livez") == 200
            assert await status(app, "/readyz") == 503


@on_asyncio
async def test_a_drain_fails_only_readiness(network):
    app = recipe()
    may_respond = asyncio.Event()
    async with network.clusters("a", "b") as (a, b):
        app.state.cluster = a

        @a.answers("work")
        async def work(question):
            await may_respond.wait()
            return b""

        call = asyncio.create_task(b.ask("a", "work", b""))
        await network.run_for(0.5)
        leaving = asyncio.create_task(a.leave())
        await network.run_for(0.5)
        assert not leaving.done()
        assert await status(app, "/readyz") == 503
        assert await status(app, "/livez") == 200
        may_respond.set()
        await asyncio.gather(call, leaving)
        assert await status(app, "/livez") == 200


PROBE_DJANGO = """
import sys

import django_app
import gunicorn_hooks
from django.test import Client
from django.urls import path
from tests.drivers import driver_of


async def run_out_of_memory():
    raise MemoryError


exec(sys.argv[1], vars(django_app))
django_app.urlpatterns.append(path("livez", django_app.livez))
client = Client(raise_request_exception=False, SERVER_NAME="127.0.0.1")
gunicorn_hooks.post_worker_init(None)
assert client.get("/livez").status_code == 200

cluster = django_app.get_cluster()
thread = cluster._thread
thread.soon(lambda: driver_of(cluster).nursery.start_soon(run_out_of_memory))
assert thread.ended.exception(60) is not None
django_app.get_cluster()  # as the next request does
assert client.get("/livez").status_code == 503  # from the middleware
"""


@pytest.mark.sockets
def test_the_probe_on_threads_fails_although_a_request_has_started_a_new_member():
    pytest.importorskip("django")
    blocks = code_blocks((DOCS / "operate/deploy.md").read_text(), "python")
    (view,) = [block for block in blocks if block.startswith("def livez")]
    # Django's settings can be configured only once in a process.
    command = [sys.executable, "-c", PROBE_DJANGO, view]
    folder = DOCS / "examples/frameworks"
    subprocess.run(command, cwd=folder, env=environment(), timeout=120, check=True)
