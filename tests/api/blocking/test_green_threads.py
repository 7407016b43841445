"""The refusal of a program that gevent or eventlet has patched only in part."""

import socket
import threading

import pytest

from trio_gossip import open_member, start_member


def replacement(module):
    return type("socket", (socket.socket,), {"__module__": module})


@pytest.mark.parametrize("module", ["gevent._socket3", "eventlet.greenio.base"])
def test_a_green_socket_is_refused(monkeypatch, module):
    monkeypatch.setattr(socket, "socket", replacement(module))
    with pytest.raises(RuntimeError, match="gevent or eventlet"):
        start_member("a", "127.0.0.1:0")


@pytest.mark.parametrize("module", ["gevent.thread", "eventlet.green.thread"])
def test_green_thread_identifiers_are_refused(monkeypatch, module):
    real_get_ident = threading.get_ident

    def get_ident():
        return real_get_ident()

    get_ident.__module__ = module
    monkeypatch.setattr(threading, "get_ident", get_ident)
    with pytest.raises(RuntimeError, match="gevent or eventlet"):
        start_member("a", "127.0.0.1:0")


@pytest.mark.sockets
def test_another_librarys_socket_is_accepted(monkeypatch):
    monkeypatch.setattr(socket, "socket", replacement("gevent_free_sockets"))
    with start_member("a", "127.0.0.1:0", leave_linger=0) as cluster:
        assert cluster.is_running


async def test_a_member_on_trio_is_refused_too(monkeypatch):
    monkeypatch.setattr(socket, "socket", replacement("eventlet.greenio.base"))
    with pytest.raises(RuntimeError, match="gevent or eventlet"):
        async with open_member("a", "127.0.0.1:0"):
            pass
