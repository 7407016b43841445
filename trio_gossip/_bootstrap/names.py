"""Member names with the placeholders ``{host}`` and ``{pid}``, and the default name."""

from __future__ import annotations

import os
import socket


def default_name() -> str:
    """Return a new name with placeholders.

    It has a random suffix, because containers may share both a host name and a process id.
    """
    return "{host}-{pid}-" + os.urandom(3).hex()


def member_name(name: str) -> str:
    """Fill in the placeholders of a name."""
    return name.replace("{host}", socket.gethostname()).replace("{pid}", str(os.getpid()))
