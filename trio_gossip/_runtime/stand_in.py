"""The two places where the test kit for asyncio takes over ``open_member``."""

from __future__ import annotations

from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import AbstractAsyncContextManager

    from trio_gossip._model.config.settings import Config

    Opened = AbstractAsyncContextManager[Any]

TEST_LOOPS: Final[dict[object, Callable[[Callable[[], Opened]], Opened]]] = {}
"""For each asyncio loop that runs on virtual time, what runs an opener in place of a thread."""

TEST_NETWORK: Final[ContextVar[Callable[[Config, str], Opened] | None]] = ContextVar(
    "test_network", default=None
)
"""Starts a member on the simulated network, given its settings and ``bind``. While it is set,
``open_member`` ignores every argument that concerns real sockets, keys or files."""
