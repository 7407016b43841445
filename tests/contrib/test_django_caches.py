"""Django's cache clients in the threads of handlers and jobs, with a real Redis."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.long, pytest.mark.sockets]


def test_each_worker_thread_reuses_its_own_clients_and_closes_them_as_it_ends(redis_url):
    pytest.importorskip("django")
    program = Path(__file__).with_name("django_caches.py")
    subprocess.run([sys.executable, "-P", program, redis_url], check=True, timeout=120)
