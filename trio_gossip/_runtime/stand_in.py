"""The two hooks through which the test kit runs ``open_member`` on a simulated machine."""

from __future__ import annotations

from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import AbstractAsyncContextManager

    from trio_gossip.transport import Transport

    Opened = AbstractAsyncContextManager[Any]
    Runner = Callable[[Callable[[], Opened]], Opened]


class Machine(Protocol):
    """A simulated process and its host. The rest of a member's start is the same as in reality."""

    has_tls: bool
    """Whether :meth:`adjust` has removed a certificate from the arguments."""

    def adjust(self, arguments: dict[str, Any]) -> dict[str, Any]:
        """Return the arguments of ``open_member``, without those that would cause real I/O."""
        ...

    async def bind(self, host: str, port: int) -> Transport:
        """Open a transport, or raise OSError."""
        ...

    def adopt(self, member: Any) -> None:
        """Take note of the member, which has not started yet."""
        ...


TEST_KITS: Final[list[Callable[[], Runner | None]]] = []
"""The active test kits. Each returns a function that runs a member's opener with ``TEST_MACHINE``
set, or None if the caller is not part of its test.
"""

TEST_MACHINE: Final[ContextVar[Machine | None]] = ContextVar("test machine", default=None)


def find_runner() -> Runner | None:
    """Return the function with which the caller's test kit opens members, if it has a kit."""
    for kit in reversed(TEST_KITS):
        if (runner := kit()) is not None:
            return runner
    return None
