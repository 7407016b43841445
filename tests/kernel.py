"""Probes for features that a sandbox's or a container's kernel may lack, and marks that need them.

The probes use none of the library's code, so a fault in the library cannot skip a test.
"""

import select
import socket
import sys

import pytest

_ANY_PORT = ("127.0.0.1", 0)
_IP_RECVERR = 11  # Linux's number, which the socket module lacks before Python 3.14


def _has_ipv6():
    """Return whether ``::1`` exists. ``socket.has_dualstack_ipv6`` ignores the sysctl."""
    try:
        with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as udp:
            udp.bind(("::1", 0))
    except OSError:
        return False
    return True


def _reports_closed_ports():
    """Return whether an unconnected UDP socket gets ICMP errors. On gVisor it gets none."""
    if sys.platform != "linux":
        return False
    with (
        socket.socket(type=socket.SOCK_DGRAM) as sender,
        socket.socket(type=socket.SOCK_DGRAM) as target,
    ):
        # A connected socket refuses other senders, and keeps other processes from getting its port.
        target.bind(_ANY_PORT)
        target.connect(target.getsockname())
        sender.setsockopt(socket.IPPROTO_IP, _IP_RECVERR, 1)
        sender.sendto(b"anybody?", target.getsockname())
        with_error, _, _ = select.select([sender], [], [], 1)
    return bool(with_error)


def _shares_bound_ports():
    """Return whether ``SO_REUSEPORT`` works after the bind. On gVisor it must come first."""
    if sys.platform != "linux":
        return True  # other systems share a port by other means
    with socket.create_server(_ANY_PORT) as first, socket.socket() as second:
        first.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        second.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        try:
            second.bind(first.getsockname())
        except OSError:
            return False
    return True


HAS_IPV6 = _has_ipv6()

needs_ipv6 = pytest.mark.skipif(not HAS_IPV6, reason="this host has no IPv6 loopback")
needs_icmp_errors = pytest.mark.skipif(
    not _reports_closed_ports(), reason="this kernel gives unconnected sockets no ICMP errors"
)
needs_port_sharing = pytest.mark.skipif(
    not _shares_bound_ports(), reason="this kernel ignores SO_REUSEPORT after a bind"
)
