"""The methods of a cluster for streaming calls.

A streaming call is an ordinary call whose items precede its response. A task of the member makes
the call with ``ask`` or one of its variants, and puts the items into an inlet for the reader.
"""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import operator
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Mapping,
)
from contextlib import (
    AbstractAsyncContextManager,
    asynccontextmanager,
    closing,
)
from functools import partial
from typing import Any, TypeAlias, Unpack, overload

import trio

from trio_gossip._api.calls import CallsMixin
from trio_gossip._api.options import (
    AnyOptions,
    AskOptions,
    OwnerOptions,
    check_options,
    with_options_of,
)
from trio_gossip._api.stream_reader import AsyncItems
from trio_gossip._api.typed.declarations import BaseCall, Request, Response, StreamCall
from trio_gossip._api.typed.streams import encode_request
from trio_gossip._model.members import Member
from trio_gossip._runtime.rpc.streaming import receive_items
from trio_gossip.services._rpc.items import Inlet, ToMember

AsyncBlock: TypeAlias = AbstractAsyncContextManager[AsyncIterator[Response]]


@with_options_of(CallsMixin)
class StreamsMixin(CallsMixin):
    """The part of :class:`.Cluster` that calls handlers which yield."""

    @overload
    def stream(
        self,
        member: Member | str,
        name: StreamCall[Request, Response],
        payload: Request,
        **options: Unpack[AskOptions],
    ) -> AsyncBlock[Response]: ...

    @overload
    def stream(
        self, member: Member | str, name: str, payload: bytes = ..., **options: Unpack[AskOptions]
    ) -> AsyncBlock[bytes]: ...

    def stream(
        self, member: Member | str, name: Any, payload: Any = b"", **options: Unpack[AskOptions]
    ) -> AsyncBlock[Any]:
        """Call a handler that yields, and iterate over its items; see :doc:`/guides/streams`.

        The arguments are those of :meth:`ask`, with a :class:`StreamCall` as the declaration.
        ``timeout`` covers the whole stream. Leaving the block cancels the call.

        The iterator raises the errors of :meth:`ask`, after the items that have arrived.
        A handler that does not yield refuses the call, and one that does refuses :meth:`ask`.
        """
        return self._stream("stream", member, name, payload, options)

    @overload
    def stream_any(
        self,
        tag: Mapping[str, str] | str,
        name: StreamCall[Request, Response],
        payload: Request,
        **options: Unpack[AnyOptions],
    ) -> AsyncBlock[Response]: ...

    @overload
    def stream_any(
        self,
        tag: Mapping[str, str] | str,
        name: str,
        payload: bytes = ...,
        **options: Unpack[AnyOptions],
    ) -> AsyncBlock[bytes]: ...

    def stream_any(
        self,
        tag: Mapping[str, str] | str,
        name: Any,
        payload: Any = b"",
        **options: Unpack[AnyOptions],
    ) -> AsyncBlock[Any]:
        """Stream from the member that :meth:`ask_any` would call."""
        return self._stream("stream_any", tag, name, payload, options)

    @overload
    def stream_owner(
        self,
        key: str,
        name: StreamCall[Request, Response],
        payload: Request,
        **options: Unpack[OwnerOptions],
    ) -> AsyncBlock[Response]: ...

    @overload
    def stream_owner(
        self, key: str, name: str, payload: bytes = ..., **options: Unpack[OwnerOptions]
    ) -> AsyncBlock[bytes]: ...

    def stream_owner(
        self, key: str, name: Any, payload: Any = b"", **options: Unpack[OwnerOptions]
    ) -> AsyncBlock[Any]:
        """Stream from the member that :meth:`ask_owner` would call."""
        return self._stream("stream_owner", key, name, payload, options)

    def _prepare_stream(
        self, method: str, target: object, name: Any, request: Any, options: Mapping[str, Any]
    ) -> tuple[BaseCall[Any, Any] | None, Callable[[], Awaitable[bytes]]]:
        """Validate and encode a call of ``method``, such as ``"stream_any"``, in any thread.

        Return the declaration, or None for bytes, and a function that makes the call.
        """
        self._check_wire("streams")
        check_options(method, options)
        call, name, payload = encode_request(name, request)
        ask = getattr(self, method.replace("stream", "ask"))
        return call, partial(ask, target, name, payload, **options)

    def _new_inlet(self, post: ToMember) -> Inlet:
        """Return the inlet for a reader that reaches the member's thread by ``post``."""
        driver = self._driver
        return Inlet(
            post, driver.config.message_bytes_max, driver.features.rpc_server.window_budget
        )

    @asynccontextmanager
    async def _stream(
        self, method: str, target: object, name: Any, request: Any, options: Mapping[str, Any]
    ) -> AsyncGenerator[AsyncItems]:
        """Run a streaming call during a block. The arguments are those of ``_prepare_stream``."""
        call, ask = self._prepare_stream(method, target, name, request, options)
        await self._driver.check_running()
        # The reader runs in the member's own thread, so the inlet can call functions directly.
        inlet = self._new_inlet(operator.call)
        scope = trio.CancelScope()

        async def receive() -> None:
            with scope:
                await receive_items(inlet, ask)

        # The block has no nursery of its own, so a generator may yield inside it.
        self._driver.nursery.start_soon(receive)
        with closing(AsyncItems(inlet, call, _pause, scope.cancel, self._record_unfit)) as items:
            yield items


async def _pause(register: Callable[[Callable[[], object]], object]) -> None:
    """Give ``register`` a callback, and wait until that callback is called."""
    woken = trio.Event()
    register(woken.set)
    await woken.wait()
