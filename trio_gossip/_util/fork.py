"""A child that the program forks keeps none of our sockets, and no module that is half loaded.

It would keep the connections of a dead parent open and its port taken: for all others the parent
would seem to stand still, and could not be started again before the child ends. And where another
thread was loading a module, the child could never load it: it would wait for that thread.
"""

from __future__ import annotations

import os
import threading
from typing import Final, Protocol
from weakref import WeakSet


class Socket(Protocol):
    """One of the system's or one of trio's."""

    def detach(self) -> int:
        """Give away the descriptor; -1 where it is closed."""
        ...


loading: Final = threading.RLock()
"""Held while modules are imported after the start of the program; ``fork()`` waits for it."""

_sockets: WeakSet[Socket] = WeakSet()


def close_in_children(*sockets: Socket) -> None:
    """From now on each child that is forked closes its copies of these sockets at once.

    Children that execute another program have none of them anyway.
    """
    _sockets.update(sockets)


def _close_all() -> None:
    # Without a word to trio, as its own close() would have: its epoll is still that of the parent.
    for each in list(_sockets):
        descriptor = each.detach()
        if descriptor >= 0:
            os.close(descriptor)


if hasattr(os, "register_at_fork"):  # not on Windows, which has no fork
    os.register_at_fork(after_in_child=_close_all)
    os.register_at_fork(
        before=loading.acquire, after_in_parent=loading.release, after_in_child=loading.release
    )
