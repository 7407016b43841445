"""A program in which gevent or eventlet has patched only ``select``."""

from types import SimpleNamespace

import pytest

from trio_gossip._process import libraries


def pretend(monkeypatch, system, *functions):
    monkeypatch.setattr(libraries, "os", SimpleNamespace(name=system))
    monkeypatch.setattr(libraries, "select", SimpleNamespace(**dict.fromkeys(functions)))


def test_a_select_without_epoll_and_kqueue_is_refused(monkeypatch):
    pretend(monkeypatch, "posix")
    with pytest.raises(RuntimeError, match="gevent or eventlet"):
        libraries.refuse_green_threads()


@pytest.mark.parametrize("platform", [("posix", "epoll"), ("posix", "kqueue"), ("nt",)])
def test_the_unpatched_select_of_each_platform_is_accepted(monkeypatch, platform):
    pretend(monkeypatch, *platform)
    assert libraries.refuse_green_threads() is None
