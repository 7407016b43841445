"""Delivery of an error from a signal handler, at a point where trio and asyncio survive it.

In virtual time the event loop is never idle, so a signal nearly always arrives in the middle of the
loop or of a member. An exception there would be hidden, or would hang the test. It is therefore
kept, and ends the test between two steps of its tasks, as Ctrl-C does in trio.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

import attrs
import trio

if TYPE_CHECKING:
    from collections.abc import Callable, Generator


@attrs.frozen(eq=False)
class _Block:
    """An open block of the network, which an error can end."""

    token: trio.lowlevel.TrioToken
    fail: Callable[[BaseException], None]
    describe_wait: Callable[[], str]


class DeferredFailure:
    """The failure of a real time limit, on its way to the outermost block of a network.

    Attributes:
        is_deferred: Whether :meth:`defer` has accepted an error.
    """

    def __init__(self) -> None:
        self.is_deferred = False
        self._blocks: list[_Block] = []
        self._error: BaseException | None = None
        """The error, until the block that it ends has ended."""
        self._receiver: _Block | None = None
        """The block to which the error has been delivered."""

    @contextmanager
    def receiving(
        self, fail: Callable[[BaseException], None], describe_wait: Callable[[], str]
    ) -> Generator[None]:
        """Offer a block as the error's receiver.

        Args:
            fail: Ends the block with an error. It is called in trio.
            describe_wait: Says where the test is waiting, which the error's traceback does not.
        """
        __tracebackhide__ = True
        block = _Block(trio.lowlevel.current_trio_token(), fail, describe_wait)
        self._blocks.append(block)
        try:
            yield
        finally:
            self._blocks.remove(block)
            if block is self._receiver:
                self._error = None
                self._receiver = None
            elif not self._blocks:
                self.raise_now()  # the test has not yielded since the signal

    def defer(self, error: BaseException) -> bool:
        """Keep an error for delivery, or return False if no block is open to receive it."""
        if not self._blocks:
            return False
        self.is_deferred = True
        self._error = error
        self._blocks[0].token.run_sync_soon(self._deliver)
        return True

    def raise_now(self) -> None:
        """Raise the error here, unless it has ended its block already."""
        __tracebackhide__ = True
        error = self._error
        self._error = None
        if error is not None:
            raise error

    def _deliver(self) -> None:
        if self._error is not None and self._blocks:
            self._receiver = self._blocks[0]
            self._error.add_note(self._receiver.describe_wait())
            self._receiver.fail(self._error)


def fail_nursery(nursery: trio.Nursery, error: BaseException) -> None:
    """End the block of a nursery with an error."""

    async def raise_error() -> None:
        __tracebackhide__ = True
        raise error

    nursery.start_soon(raise_error)
