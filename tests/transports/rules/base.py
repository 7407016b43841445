"""Shared base of the transport contract: opening a pair of transports, timeouts and helpers."""

from __future__ import annotations

import functools
import inspect
from abc import ABC, abstractmethod
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Any, Generic, TypeVar

import trio

from trio_gossip._model.addresses import Address
from trio_gossip.transport import Packet, Transport

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

T = TypeVar("T")


class Rules(ABC):
    """The base class of each group of rules, and therefore of the whole contract."""

    seconds_max: float = 10.0
    """Timeout for a single wait in a test, on trio's clock."""

    seconds_max_of_a_test: float = 60.0
    """Timeout for a whole test, on trio's clock, in case a broken transport hangs."""

    batch_packets_max: int = 32
    """Maximum number of packets that one receive call returns."""

    unknown_host: str = "no-such-host.invalid"
    """A host that cannot be resolved."""

    every_name_is_an_address: bool = False
    """Flag for a network with its own namespace, in which every host resolves to itself."""

    def __init_subclass__(cls, **arguments: Any) -> None:
        """Add a timeout to the tests that a class defines. Inherited tests already have one."""
        super().__init_subclass__(**arguments)
        for name, test in list(vars(cls).items()):
            if name.startswith("test_"):
                setattr(cls, name, _bounded(test))

    @abstractmethod
    def open_pair(self) -> AbstractAsyncContextManager[tuple[Transport, Transport]]:
        """Open two transports that can reach each other, and close them on exit.

        A test may open a second pair while the first is open. All transports of a test must be on
        the same network.
        """

    async def address_of_nobody(self, pair: tuple[Transport, Transport]) -> Address:
        """Return an address on the same network at which nothing is listening."""
        async with self.open_pair() as (left, _):
            return left.local_address

    async def receive(self, transport: Transport, count: int) -> list[Packet]:
        """Receive until ``count`` packets have arrived."""
        packets: list[Packet] = []
        with trio.fail_after(self.seconds_max):
            while len(packets) < count:
                packets += await transport.receive_packets()
        return packets

    async def read(self, stream: trio.abc.ReceiveStream, count: int) -> bytes:
        """Read exactly ``count`` bytes, or fewer if the stream ends."""
        data = b""
        with trio.fail_after(self.seconds_max):
            while len(data) < count and (chunk := await stream.receive_some(count - len(data))):
                data += chunk
        return data

    async def connect(
        self, left: Transport, right: Transport
    ) -> tuple[trio.abc.Stream, trio.abc.Stream]:
        """Open a stream and return its ``left`` and ``right`` ends."""
        accept = Outcome(right.accept_stream)
        with trio.fail_after(self.seconds_max):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(accept.run)
                ours = await left.open_stream(right.local_address)
        assert accept.value is not None, accept.error
        return ours, accept.value[0]


def _bounded(test: Callable[..., Awaitable[None]]) -> Callable[..., Awaitable[None]]:
    """Add a timeout to a test, and pass it a pair if its arguments are ``left`` and ``right``."""
    takes_pair = list(inspect.signature(test).parameters) == ["self", "left", "right"]

    @functools.wraps(test)
    async def bounded(self: Rules, *arguments: Any, **options: Any) -> None:
        with trio.fail_after(self.seconds_max_of_a_test):
            if takes_pair:
                async with self.open_pair() as pair:
                    await test(self, *pair)
            else:
                await test(self, *arguments, **options)

    if takes_pair:
        del bounded.__wrapped__  # otherwise pytest treats left and right as fixtures
    return bounded


class Outcome(Generic[T]):
    """A call that runs as a task, and its result or exception."""

    def __init__(self, call: Callable[[], Awaitable[T]]) -> None:
        self._call = call
        self.value: T | None = None
        self.error: Exception | None = None

    async def run(self) -> None:
        try:
            self.value = await self._call()
        except Exception as error:
            self.error = error


def raises(kind: type[Exception], call: Callable[[], object]) -> None:
    """Assert that ``call`` raises ``kind``, without depending on pytest."""
    try:
        call()
    except kind:
        return
    raise AssertionError(f"expected {kind.__name__}")


async def raises_async(kind: type[Exception], call: Callable[[], Awaitable[object]]) -> None:
    """Assert that awaiting ``call`` raises ``kind``."""
    with trio.fail_after(10):
        try:
            await call()
        except kind:
            return
    raise AssertionError(f"expected {kind.__name__}")
