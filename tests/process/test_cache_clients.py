"""The cache clients of a worker thread, with a stand-in for Django's ``caches``."""

import sys
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from io import BytesIO
from types import SimpleNamespace

import pytest

from trio_gossip._process.django_caches import call_with_own_caches

Local = pytest.importorskip("asgiref.local").Local

pytestmark = pytest.mark.long  # asgiref comes with the dependency group `servers`


class Caches:
    """One cache, whose client is made on first use."""

    def __init__(self):
        self._connections = Local()

    def __iter__(self):
        return iter(["default"])

    def client(self):
        if not hasattr(self._connections, "default"):
            self._connections.default = BytesIO()
        return self._connections.default


@pytest.fixture
def caches(monkeypatch):
    caches = Caches()
    configuration = SimpleNamespace(settings=SimpleNamespace(configured=True))
    monkeypatch.setitem(sys.modules, "django.core.cache", SimpleNamespace(caches=caches))
    monkeypatch.setitem(sys.modules, "django.conf", configuration)
    return caches


def call_in(worker, function):
    return worker.submit(Context().run, call_with_own_caches, function).result()


def test_a_program_without_djangos_cache_runs_its_functions(monkeypatch):
    monkeypatch.delitem(sys.modules, "django.core.cache", raising=False)
    assert call_with_own_caches(abs, -1) == 1


def test_a_thread_reuses_its_client_also_after_the_settings_were_overridden(caches):
    with ThreadPoolExecutor(1) as worker:
        first = call_in(worker, caches.client)
        assert call_in(worker, caches.client) is first
        caches._connections = Local()
        second = call_in(worker, caches.client)
        assert second is not first
        assert call_in(worker, caches.client) is second
