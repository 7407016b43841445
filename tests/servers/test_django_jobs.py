"""Django's connection pool and persistent connections, with a real PostgreSQL."""

import os
import shutil
import subprocess
import sys
import tempfile
from functools import partial
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.needs import need
from tests.system_programs import find_pg_ctl

pytestmark = [pytest.mark.long, pytest.mark.sockets]


@pytest.fixture
def postgresql():
    """Start a server, and yield the folder of its socket."""
    need("PostgreSQL")
    if not (find_spec("django") and find_spec("psycopg_pool")):
        pytest.skip("needs Django and psycopg[pool]")
    control = find_pg_ctl()
    # Another user must be able to reach the folder, and a socket's path must be short.
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        run = partial(subprocess.run, cwd=folder, check=True, timeout=90)
        if os.getuid() == 0:  # PostgreSQL refuses to run as root
            shutil.chown(folder, "nobody")
            run = partial(run, user="nobody")
        run([control, "init", "-D", "data", "-o", "-N -A trust -U shop --no-locale -E UTF8"])
        run([control, "start", "-D", "data", "-l", "log", "-o", f"-F -k {folder} -h ''"])
        yield folder
        run([control, "stop", "-D", "data", "-m", "immediate"])


def test_jobs_and_handlers_release_the_connections_that_they_open(postgresql):
    program = Path(__file__).with_name("django_jobs.py")
    subprocess.run([sys.executable, "-P", program, postgresql], check=True, timeout=90)


def test_jobs_and_handlers_keep_their_connections_as_requests_do(postgresql):
    program = Path(__file__).with_name("django_persistent.py")
    subprocess.run([sys.executable, "-P", program, postgresql], check=True, timeout=90)
