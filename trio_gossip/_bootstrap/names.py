"""Member names with the placeholders ``{host}`` and ``{pid}``, and the default name."""

from __future__ import annotations

import os
import socket

from trio_gossip._model.addresses import PORT_DEFAULT, is_ip, parse_address


def default_name() -> str:
    """Return a new name with placeholders.

    It has a random suffix, because containers may share both a host name and a process id.
    """
    return "{host}-{pid}-" + os.urandom(3).hex()


def member_name(name: str) -> str:
    """Fill in the placeholders of a name."""
    return name.replace("{host}", socket.gethostname()).replace("{pid}", str(os.getpid()))


def looks_like_address(name: str) -> bool:
    """Return whether a name looks like ``HOST:PORT``.

    ``worker:1`` is an ordinary name, so the host must be an IP address or ``localhost``, or the
    port must be the default one.
    """
    _, _, port = name.rpartition(":")
    if not port.isdecimal():
        return False
    try:
        address = parse_address(name)
    except ValueError:
        return False
    return is_ip(address.host) or address.host == "localhost" or port == str(PORT_DEFAULT)
