"""What all rules share: opening transports, running a check, and reporting its failure."""

from __future__ import annotations

import itertools
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Generic, TypeVar, cast
from unittest import SkipTest

import trio
import trio.testing

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable

    from trio_gossip._model.addresses import Address
    from trio_gossip.transport import Packet, Transport

T = TypeVar("T")
RulesT = TypeVar("RulesT", bound="Rules")

_OPENING = "The suite can open transports with open_transport or open_pair."
_FIRST_PACKET = "A first packet reaches a peer, or its own sender, while both are receiving."
_CLOSING = "aclose succeeds in every state, also if the transport is already closed."


class Rules:
    """The base class of each group of rules, and therefore of the whole contract."""

    seconds_max: float = 5.0
    """Timeout for a single wait in a test, on trio's clock."""

    seconds_max_of_a_test: float = 20.0
    """Timeout for a whole test, on trio's clock, in case a broken transport hangs."""

    batch_packets_max: int = 32
    """Maximum number of packets that one receive call returns."""

    buffered_packets: int = 10
    """Number of unread packets that a transport holds without loss. Linux holds ten for a Unix
    socket. A larger number, up to four batches, makes the tests send longer bursts.
    """

    unknown_host: str = "no-such-host.invalid"
    """A host that cannot be resolved."""

    every_name_is_an_address: bool = False
    """Flag for a network with its own namespace, in which every host resolves to itself."""

    virtual_time: bool = False
    """Flag for a simulated network. The tests then run on a clock that skips all waits."""

    _pairs_opened: int = 0  # pytest creates an instance for each test, and allows no __init__

    async def open_transport(self, name: str) -> Transport:
        """Open a transport that can reach the others of this test. The suite closes it.

        Args:
            name: A name that no other transport of this test has, for an address or a certificate.
        """
        raise NotImplementedError(f"{type(self).__name__} must define open_transport(self, name)")

    @asynccontextmanager
    async def open_pair(self) -> AsyncGenerator[tuple[Transport, Transport]]:
        """Open two transports that can reach each other, and close them on exit.

        Override this instead of :meth:`open_transport` if a transport needs a context, such as a
        nursery. A test may open a second pair, which must be on the same network as the first.
        The tests address the second transport of the first pair by the name ``right``.
        """
        self._pairs_opened += 1
        suffix = "" if self._pairs_opened == 1 else f"-{self._pairs_opened}"
        async with (
            await self.open_transport(f"left{suffix}") as left,
            await self.open_transport(f"right{suffix}") as right,
        ):
            yield left, right

    async def introduce(self, left: Transport, right: Transport) -> None:
        """Send a first packet on every path, before a test starts.

        A transport may hold that packet back for a handshake, which needs both sides to receive.
        """
        for sender, receiver in itertools.product((left, right), repeat=2):
            async with trio.open_nursery() as nursery:
                if sender is not receiver:
                    nursery.start_soon(_discard_packets, sender)
                sender.send_packet(b"hello", receiver.local_address)
                await self.receive(receiver, 1)
                nursery.cancel_scope.cancel()

    async def connect(
        self, left: Transport, right: Transport
    ) -> tuple[trio.abc.Stream, trio.abc.Stream]:
        """Open a stream and return its ``left`` and ``right`` ends.

        One byte crosses it, because a handshake may wait for the accepting side's first read.
        """
        accepted: list[trio.abc.Stream] = []

        async def accept() -> None:
            stream, _ = await right.accept_stream()
            assert await self.read(stream, 1) == b"!", "the first byte of a stream did not arrive"
            accepted.append(stream)

        with trio.fail_after(self.seconds_max):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(accept)
                ours = await left.open_stream(right.local_address)
                await ours.send_all(b"!")
        return ours, accepted[0]

    async def address_of_nobody(self, pair: tuple[Transport, Transport]) -> Address:
        """Return an address on the same network at which nothing is listening."""
        async with self.open_pair() as (left, _):
            return left.local_address

    async def receive(self, transport: Transport, count: int) -> list[Packet]:
        """Receive until ``count`` packets have arrived."""
        packets: list[Packet] = []
        with trio.move_on_after(self.seconds_max):
            while len(packets) < count:
                packets += await transport.receive_packets()
        assert len(packets) >= count, f"only {len(packets)} of {count} packets arrived"
        return packets

    async def read(self, stream: trio.abc.ReceiveStream, count: int) -> bytes:
        """Read exactly ``count`` bytes, or fewer if the stream ends."""
        data = b""
        with trio.fail_after(self.seconds_max):
            while len(data) < count and (chunk := await stream.receive_some(count - len(data))):
                data += chunk
        return data

    async def raises_async(
        self, kind: type[Exception], call: Callable[[], Awaitable[object]]
    ) -> None:
        """Assert that awaiting ``call`` raises ``kind``."""
        with trio.move_on_after(self.seconds_max):
            try:
                await call()
            except kind:
                return
        raise AssertionError(f"expected {kind.__name__}")


def rule(
    statement: str,
) -> Callable[
    [Callable[[RulesT, Transport, Transport], Awaitable[None]]], Callable[[RulesT], None]
]:
    """Turn an async check of two transports into a plain test, which fails with ``statement``."""

    def decorate(
        check: Callable[[RulesT, Transport, Transport], Awaitable[None]],
    ) -> Callable[[RulesT], None]:
        def test(self: RulesT) -> None:
            clock = trio.testing.MockClock(autojump_threshold=0) if self.virtual_time else None
            trio.run(_run_check, self, check, statement, clock=clock)

        # With functools.wraps, pytest would take the check's arguments for fixtures.
        test.__name__ = check.__name__
        test.__doc__ = statement
        return test

    return decorate


async def _run_check(
    rules: RulesT, check: Callable[[RulesT, Transport, Transport], Awaitable[None]], statement: str
) -> None:
    """Run a check on a new pair. The steps around it have rules of their own to blame."""
    at_stake = _OPENING
    skip = None
    try:
        with trio.fail_after(rules.seconds_max_of_a_test):
            async with rules.open_pair() as (left, right):
                at_stake = _FIRST_PACKET
                await rules.introduce(left, right)
                at_stake = statement
                try:
                    await check(rules, left, right)
                except SkipTest as error:  # a nursery in open_pair would hide it in a group
                    skip = error
                at_stake = _CLOSING
    except Exception as error:
        raise AssertionError(f"Broken rule: {at_stake}\nFound: {_describe(error)}") from error
    if skip is not None:
        raise skip  # pytest reports unittest's exception as a skip


def _describe(error: BaseException) -> str:
    """Say what went wrong, without the exception groups of the tests' nurseries."""
    if isinstance(error, BaseExceptionGroup):
        group = cast("BaseExceptionGroup[BaseException]", error)
        return "; ".join(_describe(inner) for inner in group.exceptions)
    if isinstance(error, trio.TooSlowError):
        return "a call was still waiting when the test timed out"
    return f"{type(error).__name__}: {error}"


async def _discard_packets(transport: Transport) -> None:
    while True:
        await transport.receive_packets()


class Outcome(Generic[T]):
    """A call that runs as a task, and its result or exception."""

    def __init__(self, call: Callable[[], Awaitable[T]]) -> None:
        self._call = call
        self.value: T | None = None
        self.error: Exception | None = None

    async def run(self) -> None:
        """Make the call, and keep what it returns or raises."""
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
