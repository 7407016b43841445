"""The threads in which members look up names and use files.

A member shares its trio run with the program, whose slow backend can hold every token of trio's
default limiter. So the library has limiters of its own. Lookups and files each have one: a thread
keeps its token after its caller has given up, so retries against a hung resolver can use them all.
"""

from __future__ import annotations

import socket
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

import trio

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

LOOKUP_THREADS_MAX: Final = 40
"""Maximum number of threads in which the members of one trio run look up host names and SRV
records. A further lookup waits for a thread, and that wait counts towards its timeout.
"""

FILE_THREADS_MAX: Final = 40
"""Maximum number of threads in which the members of one trio run reload certificates, write backups
and snapshot files, and check their control sockets. Further work waits for a thread.
"""

_Result = TypeVar("_Result")


class LimitedThreads:
    """The threads for one kind of work, with one limiter in each trio run."""

    def __init__(self, name: str, limit: int) -> None:
        self._limit = limit
        self._limiter = trio.lowlevel.RunVar[trio.CapacityLimiter | None](name)

    async def run(self, function: Callable[..., _Result], *args: object) -> _Result:
        """Call a function in a thread. A cancellation abandons the thread.

        Raises:
            RuntimeError: The process cannot start a thread.
        """
        limiter = self._limiter.get(None)
        if limiter is None:
            limiter = trio.CapacityLimiter(self._limit)
            self._limiter.set(limiter)
        return await trio.to_thread.run_sync(
            function, *args, abandon_on_cancel=True, limiter=limiter
        )


lookup_threads: Final = LimitedThreads("lookup threads", LOOKUP_THREADS_MAX)
file_threads: Final = LimitedThreads("file threads", FILE_THREADS_MAX)


async def getaddrinfo(
    host: str, port: int | None, *, family: int = 0, flags: int = 0
) -> Sequence[tuple[int, int, int, str, tuple[Any, ...]]]:
    """Look up the TCP addresses of a host, in one of the ``lookup_threads`` if it is a name.

    The results and errors are those of :func:`trio.socket.getaddrinfo`, which takes no limiter.
    """
    # The standard library encodes such a name by IDNA 2003, which can give another host than
    # trio's IDNA 2008. trio does not export its encoder, so these names use the default limiter.
    needs_encoding = not host.isascii()
    if needs_encoding or _has_custom_resolver():
        return await trio.socket.getaddrinfo(
            host, port, family=family, type=socket.SOCK_STREAM, flags=flags
        )

    await trio.lowlevel.checkpoint()
    look_up = partial(socket.getaddrinfo, host, port, family, socket.SOCK_STREAM, 0)
    try:
        # An IP address cannot block, and must not wait behind lookups that hang.
        return look_up(flags | socket.AI_NUMERICHOST)
    except socket.gaierror as error:
        if error.errno != socket.EAI_NONAME:
            raise
    return await lookup_threads.run(look_up, flags)


@trio.lowlevel.enable_ki_protection  # Ctrl-C must not leave the program without its resolver
def _has_custom_resolver() -> bool:
    """Return whether the program has set a resolver. trio reveals it only when it is replaced."""
    resolver = trio.socket.set_custom_hostname_resolver(None)
    trio.socket.set_custom_hostname_resolver(resolver)
    return resolver is not None
