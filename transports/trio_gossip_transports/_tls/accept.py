"""The TLS accept loop. Handshakes run concurrently, so a slow peer does not delay the others."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

import attrs
import trio

from trio_gossip._util.logs import get_logger
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip_transports._tls.errors import HandshakeError, TLSFault
from trio_gossip_transports._util import ConflictDetector

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from trio_gossip._model.addresses import Address
    from trio_gossip.transport import Transport
    from trio_gossip_transports._tls.stream import TLSStream

HANDSHAKE_SECONDS: Final = 5.0
"""Timeout for an incoming handshake."""

HANDSHAKES_MAX: Final = 256
"""Maximum number of concurrent incoming handshakes. Beyond this, the oldest is aborted
(``crowded_out``): a normal handshake takes milliseconds, so the oldest belongs to a stalling peer.
"""

HANDSHAKES_PER_HOST_MAX: Final = 128
"""Maximum number of concurrent handshakes per host, so that one host cannot evict all others."""

READY_MAX: Final = 128
"""Maximum number of established streams waiting to be accepted. Further connections wait in the
inner transport's queue.
"""

_log = get_logger("trio_gossip_transports.tls_accepting")


@attrs.define(eq=False)
class _Handshake:
    """A handshake in progress. Its scope gets a deadline when its task starts."""

    host: str
    scope: trio.CancelScope
    is_crowded_out: bool = False


class TLSAccepter:
    """A background task that accepts streams and queues them once their handshake succeeds.

    Handshakes outlive individual calls of :meth:`accept`, so they run under a trio system task,
    which ends with :meth:`aclose`.

    Args:
        inner: The inner transport. Nothing else may accept streams from it.
        secure: Takes ownership of a stream and performs its handshake, or raises
            :class:`HandshakeError`.
        failed: Called with the source address and the error of each failed handshake.
        divert: Called with each established stream. If it returns True, it has taken ownership, and
            the stream is not queued.

    Raises:
        RuntimeError: trio is not running.
    """

    def __init__(
        self,
        inner: Transport,
        secure: Callable[[trio.abc.Stream], Awaitable[TLSStream]],
        failed: Callable[[Address, HandshakeError], None],
        divert: Callable[[TLSStream, Address], bool] = lambda _stream, _source: False,
    ) -> None:
        self.accepted = 0
        self._inner = inner
        self._secure = secure
        self._failed = failed
        self._divert = divert
        self._busy = ConflictDetector("another task is already accepting streams")
        self._handshakes: dict[_Handshake, None] = {}
        self._per_host: dict[str, int] = {}
        self._ready: deque[tuple[TLSStream, Address]] = deque()
        self._has_ready = trio.Event()
        self._has_room = trio.Event()
        self._fault: Exception | None = None
        self._is_closed = False
        self._scope = trio.CancelScope()
        self._ended = trio.Event()
        trio.lowlevel.spawn_system_task(self._run, name="trio_gossip_transports TLS accepter")

    @property
    def handshakes(self) -> int:
        """Return the number of handshakes in progress."""
        return len(self._handshakes)

    @property
    def ready(self) -> int:
        """Return the number of established streams waiting to be accepted."""
        return len(self._ready)

    async def accept(self) -> tuple[TLSStream, Address]:
        """Wait for a stream that has completed its handshake.

        Raises:
            trio.BusyResourceError: Another task is already in this call.
            trio.ClosedResourceError: The transport is closed.
            OSError: The inner transport is broken.
        """
        with self._busy:
            await trio.lowlevel.checkpoint()
            while not self._ready:
                if self._is_closed or isinstance(self._fault, trio.ClosedResourceError):
                    raise trio.ClosedResourceError("the transport is closed")
                if self._fault is not None:
                    raise self._fault
                self._has_ready = trio.Event()
                await self._has_ready.wait()
            self.accepted += 1
            self._has_room.set()
            return self._ready.popleft()  # no await follows, so cancellation cannot lose it

    async def aclose(self) -> None:
        """Abort pending handshakes, close unaccepted streams and wake any waiting task."""
        self._is_closed = True
        self._scope.cancel()
        self._has_ready.set()
        with trio.CancelScope(shield=True):  # quick: everything is cancelled or force-closed
            await self._ended.wait()
            while self._ready:
                stream, _ = self._ready.popleft()
                await trio.aclose_forcefully(stream)

    # -- background task ----------------------------------------------------------------

    async def _run(self) -> None:
        try:
            with self._scope:
                async with ProtectedNursery() as nursery:
                    await self._accept_loop(nursery)
        finally:
            self._ended.set()

    async def _accept_loop(self, nursery: ProtectedNursery) -> None:
        while True:
            while len(self._ready) >= READY_MAX:
                self._has_room = trio.Event()
                await self._has_room.wait()
            try:
                inner, source = await self._inner.accept_stream()
            except Exception as error:
                # An exception in a system task would crash the program. Pass it to the caller of
                # accept() instead.
                self._fault = error
                self._has_ready.set()
                return
            # No await until a task owns the stream, so that cancellation cannot leak it.
            self._make_room(source.host)
            handshake = _Handshake(source.host, trio.CancelScope())
            self._handshakes[handshake] = None
            self._per_host[source.host] = self._per_host.get(source.host, 0) + 1
            nursery.start_soon(self._serve, handshake, inner, source)

    def _make_room(self, host: str) -> None:
        if self._per_host.get(host, 0) >= HANDSHAKES_PER_HOST_MAX:
            self._crowd_out(
                next(handshake for handshake in self._handshakes if handshake.host == host)
            )
        elif len(self._handshakes) >= HANDSHAKES_MAX:
            self._crowd_out(next(iter(self._handshakes)))

    def _crowd_out(self, handshake: _Handshake) -> None:
        handshake.is_crowded_out = True
        handshake.scope.cancel()
        self._forget(handshake)

    def _forget(self, handshake: _Handshake) -> None:
        if handshake in self._handshakes:
            del self._handshakes[handshake]
            self._per_host[handshake.host] -= 1
            if not self._per_host[handshake.host]:
                del self._per_host[handshake.host]

    async def _serve(self, handshake: _Handshake, inner: trio.abc.Stream, source: Address) -> None:
        scope = handshake.scope
        scope.deadline = trio.current_time() + HANDSHAKE_SECONDS
        try:
            with scope:
                stream = await self._secure(inner)
                # No await before the stream is handed over: the peer has already received WELCOME.
                if not self._divert(stream, source):
                    self._ready.append((stream, source))
                    self._has_ready.set()
            if scope.cancelled_caught:
                crowded_out = handshake.is_crowded_out
                fault = TLSFault.CROWDED_OUT if crowded_out else TLSFault.TIMED_OUT
                self._failed(source, HandshakeError(fault))
        except HandshakeError as error:
            self._failed(source, error)
        except Exception as error:
            _log.exception("unexpected error in the TLS handshake with %s", source)
            self._failed(source, HandshakeError(TLSFault.OTHER, repr(error)))
        finally:
            self._forget(handshake)
