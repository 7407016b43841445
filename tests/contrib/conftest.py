"""Fixtures for the adapters. Their tests are synchronous, and run asyncio themselves."""

import os
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.compatibility.mixed import lasting_port
from tests.contrib.worker import Worker
from tests.needs import need
from trio_gossip import start_member


@pytest.fixture
def seed():
    with start_member("seed", "127.0.0.1:0") as member:
        yield member


@pytest.fixture
def options(seed):
    return {"bind": "127.0.0.1:0", "join": [str(seed.local.address)]}


@pytest.fixture
def lowest_socketio():
    """Return the folder with the lowest supported python-socketio. Tests have no network."""
    folder = Path(os.environ.get("LOWEST_SOCKETIO", Path(sys.prefix, "lowest-socketio")))
    if not folder.is_dir():
        pytest.skip("needs the python-socketio that `make test-long` installs")
    return folder


@pytest.fixture
def start_worker():
    with ExitStack() as workers:
        yield lambda side, **options: workers.enter_context(closing(Worker(side, **options)))


@pytest.fixture
def redis_url(tmp_path):
    """Start a Redis on loopback that saves nothing."""
    pytest.importorskip("redis")
    need("Redis")
    port = str(lasting_port())
    command = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--save", ""]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert any("ready to accept" in line.lower() for line in server.stdout)
            yield f"redis://127.0.0.1:{port}"
        finally:
            server.kill()
