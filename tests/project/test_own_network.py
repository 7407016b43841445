"""Tests that run in parallel cannot reach each other's members."""

import os
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.own_network import can_have_own_network, enter_own_network

pytestmark = [
    pytest.mark.sockets,
    pytest.mark.skipif(
        not can_have_own_network(), reason="needs root and iproute2, for namespaces"
    ),
]


def test_the_same_port_is_another_socket_in_another_network():
    with (
        socket.create_server(("127.0.0.1", 0)) as outside,
        ThreadPoolExecutor(1, initializer=enter_own_network) as inside,
    ):
        address = outside.getsockname()
        with pytest.raises(ConnectionRefusedError):
            inside.submit(socket.create_connection, address).result()
        with inside.submit(socket.create_server, address).result():
            inside.submit(socket.create_connection, address).result().close()


@pytest.mark.skipif("PYTEST_XDIST_WORKER" not in os.environ, reason="needs a parallel run")
def test_a_worker_has_left_the_network_of_the_run():
    assert not Path("/proc/self/ns/net").samefile(f"/proc/{os.getppid()}/ns/net")
