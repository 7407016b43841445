"""Streaming calls for threads and asyncio. Items cross between the threads in batches."""

# pyright: reportPrivateUsage=false

from __future__ import annotations

from collections.abc import (
    AsyncGenerator,
    Generator,
    Iterator,
    Mapping,
)
from contextlib import (
    AbstractContextManager,
    asynccontextmanager,
    closing,
    contextmanager,
)
from functools import partial
from typing import Any, TypeAlias, Unpack, overload

from trio_gossip._api.blocking.calls import CallsProxy
from trio_gossip._api.calls import CallsMixin
from trio_gossip._api.options import (
    AnyOptions,
    AskOptions,
    OwnerOptions,
    with_options_of,
)
from trio_gossip._api.stream_reader import AsyncItems, BlockingItems
from trio_gossip._api.typed.declarations import Request, Response, StreamCall
from trio_gossip._model.errors import ClusterStoppedError
from trio_gossip._model.members import Member
from trio_gossip._runtime.rpc.streaming import receive_items

Block: TypeAlias = AbstractContextManager[Iterator[Response]]


@with_options_of(CallsMixin)
class StreamsProxy(CallsProxy):
    """The streaming calls of a member that runs in its own thread."""

    @overload
    def stream(
        self,
        member: Member | str,
        name: StreamCall[Request, Response],
        payload: Request,
        **options: Unpack[AskOptions],
    ) -> Block[Response]: ...

    @overload
    def stream(
        self, member: Member | str, name: str, payload: bytes = ..., **options: Unpack[AskOptions]
    ) -> Block[bytes]: ...

    def stream(
        self, member: Member | str, name: Any, payload: Any = b"", **options: Unpack[AskOptions]
    ) -> Any:
        """See :meth:`Cluster.stream`."""
        return self._stream("stream", member, name, payload, options)

    @overload
    def stream_any(
        self,
        tag: Mapping[str, str] | str,
        name: StreamCall[Request, Response],
        payload: Request,
        **options: Unpack[AnyOptions],
    ) -> Block[Response]: ...

    @overload
    def stream_any(
        self,
        tag: Mapping[str, str] | str,
        name: str,
        payload: bytes = ...,
        **options: Unpack[AnyOptions],
    ) -> Block[bytes]: ...

    def stream_any(
        self,
        tag: Mapping[str, str] | str,
        name: Any,
        payload: Any = b"",
        **options: Unpack[AnyOptions],
    ) -> Any:
        """See :meth:`Cluster.stream_any`."""
        return self._stream("stream_any", tag, name, payload, options)

    @overload
    def stream_owner(
        self,
        key: str,
        name: StreamCall[Request, Response],
        payload: Request,
        **options: Unpack[OwnerOptions],
    ) -> Block[Response]: ...

    @overload
    def stream_owner(
        self, key: str, name: str, payload: bytes = ..., **options: Unpack[OwnerOptions]
    ) -> Block[bytes]: ...

    def stream_owner(
        self, key: str, name: Any, payload: Any = b"", **options: Unpack[OwnerOptions]
    ) -> Any:
        """See :meth:`Cluster.stream_owner`."""
        return self._stream("stream_owner", key, name, payload, options)

    def _stream(self, *args: Any) -> Any:
        """Return a stream's block. ``args`` are the method's name and then its own arguments."""
        if self._backend.is_async:
            return self._stream_in_task(*args)
        return self._open_stream(BlockingItems, *args)

    @asynccontextmanager
    async def _stream_in_task(self, *args: Any) -> AsyncGenerator[Any]:
        with self._open_stream(AsyncItems, *args) as items:
            yield items

    @contextmanager
    def _open_stream(
        self,
        reader: type[AsyncItems | BlockingItems],
        method: str,
        target: object,
        name: Any,
        *args: Any,
    ) -> Generator[Any]:
        call, ask = self._inside._prepare_stream(method, target, name, *args)
        driver = self._inside._driver
        inlet = self._inside._new_inlet(self._thread.soon_if_running)
        awaited_members = partial(driver.features.rpc_client.members_asked_for, inlet)
        backend = self._backend.for_reading(method, call.name if call else name, awaited_members)
        task = self._thread.start(receive_items, inlet, ask)
        # The member may stop before the task starts. Otherwise the inlet keeps its outcome.
        task.future.add_done_callback(lambda _: inlet.end(ClusterStoppedError()))
        with closing(reader(inlet, call, backend.pause, task.cancel, self._record_unfit)) as items:
            yield items
