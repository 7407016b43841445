"""Checks of a control socket that both of its ends make: of its path, and of the peer's user."""

from __future__ import annotations

import socket
import struct
import sys
from typing import TYPE_CHECKING, Final

from trio_gossip._util.text import BadInputError

if TYPE_CHECKING:
    import trio

_CREDENTIALS: Final = struct.Struct("iII")
"""Layout of Linux's ``struct ucred``: the peer's process, user and group IDs."""

_MACOS_CREDENTIALS: Final = struct.Struct("II68x")
"""Layout of macOS's ``struct xucred``: a version, the peer's user ID, and its groups."""
_SOL_LOCAL: Final = 0
_LOCAL_PEERCRED: Final = 1


def check_path(path: str) -> None:
    """Reject a path that the kernel would truncate, or treat as an abstract socket.

    Raises:
        BadInputError: The path is empty or contains a NUL byte.
    """
    if not path or "\0" in path:
        raise BadInputError(f"--control {path}: not a valid file path")


def peer_uid(connection: socket.socket | trio.socket.SocketType) -> int | None:
    """Return the peer's user ID as reported by the kernel, or None if it is unavailable."""
    level = socket.SOL_SOCKET
    option = getattr(socket, "SO_PEERCRED", None)
    layout = _CREDENTIALS
    if sys.platform == "darwin":
        level = _SOL_LOCAL
        option = _LOCAL_PEERCRED
        layout = _MACOS_CREDENTIALS
    if option is None:
        return None
    try:
        data = connection.getsockopt(level, option, layout.size)
    except OSError:  # the peer has already disconnected
        return None
    uid: int = layout.unpack(data)[1]  # the second field in both layouts
    return uid
