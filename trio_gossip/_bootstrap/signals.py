"""SIGTERM says goodbye for a program that has not asked for it: a deploy is no failure.

The signal cancels the block of each member, the newest first, since an older one may be around it.
The member says goodbye as at every end of its block. When all have, the program is interrupted as
by Ctrl-C. To cancel the whole run of trio would be simpler, but then what is around the blocks
could not wait for anything while it closes, and code outside of the run would see a ``Cancelled``.

Members that live in threads of their own have no block to cancel here: the program is interrupted
at once, which ends their blocks, and the signal ends it when the last of them has said goodbye.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, NoReturn, Protocol

import trio

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop
    from collections.abc import AsyncGenerator, Collection
    from types import FrameType, TracebackType


@asynccontextmanager
async def goodbye_at_sigterm() -> AsyncGenerator[trio.CancelScope]:
    """Have SIGTERM cancel a scope, which is to be entered in this block, and then end the program.

    Does nothing where the program has a handler of its own or ignores the signal, and outside of
    the main thread, which alone can have handlers. A handler that comes later replaces this one.

    Raises:
        KeyboardInterrupt: the signal came, and the blocks of all members have ended.
    """
    scope = trio.CancelScope()
    handler = _find_handler()
    handler.token = trio.lowlevel.current_trio_token()
    handler.scopes.append(scope)
    try:
        yield scope
    finally:
        handler.scopes.remove(scope)
        if handler.was_called:
            handler.cancel_next()
        elif (
            not (handler.scopes or handler.elsewhere)
            and signal.getsignal(signal.SIGTERM) is handler
        ):
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
    if handler.was_called:
        await handler.all_ended.wait()
        raise KeyboardInterrupt


class Elsewhere(Protocol):
    """A member that lives in a thread of its own."""

    def finish(self) -> None:
        """Say goodbye, and wait for its end."""
        ...


def interrupt_at_sigterm(
    members: Collection[Elsewhere], loop: AbstractEventLoop | None = None
) -> None:
    """Have SIGTERM do what Ctrl-C does, and then end the program, while there are such members.

    Does nothing where :func:`goodbye_at_sigterm` does nothing.

    Args:
        members: those of the process, now and later.
        loop: what runs in this thread, if it is asyncio.
    """
    handler = _find_handler()
    handler.elsewhere = members
    if loop is not None and signal.getsignal(signal.SIGTERM) is handler:
        # Or a signal that comes just before the loop begins to wait would wait with it.
        loop.add_signal_handler(signal.SIGTERM, int)
        signal.signal(signal.SIGTERM, handler)


def _find_handler() -> _Handler:
    """The one that all members share, or one that is never called."""
    found = signal.getsignal(signal.SIGTERM)
    handler = found if isinstance(found, _Handler) else _Handler()
    if found in {signal.SIG_DFL, handler}:
        try:
            signal.signal(signal.SIGTERM, handler)
        except ValueError:  # not the main thread
            return _Handler()
    return handler


class _Handler:
    """The handler of SIGTERM while there are members."""

    token: trio.lowlevel.TrioToken

    def __init__(self) -> None:
        self.scopes: list[trio.CancelScope] = []
        self.elsewhere: Collection[Elsewhere] = ()
        self.was_called = False
        self.all_ended = trio.Event()
        self._show = sys.excepthook

    def has_members(self) -> bool:
        """Whether somebody has to say goodbye."""
        return bool(self.scopes or self.elsewhere)

    def __call__(self, _number: int, frame: FrameType | None) -> None:
        if self.was_called or not self.has_members():
            _end()
        self.was_called = True
        self._show, sys.excepthook = sys.excepthook, self._end_or_show
        processes = sys.modules.get("multiprocessing.util")
        if processes is not None:  # a child of that has no such hook
            processes.Finalize(None, self._end_child, exitpriority=-1)
        if self.scopes:
            self.token.run_sync_soon(self.cancel_next)
        elif processes is not None and processes.is_exiting():
            self._end_all()  # nothing of the program is left to interrupt
        elif not threading.main_thread().is_alive():  # it waits for other threads
            self._end_all()
        else:
            interrupt = signal.getsignal(signal.SIGINT)  # under asyncio it cancels the main task
            if not callable(interrupt):  # a shell has programs in the background ignore it
                interrupt = signal.default_int_handler
            interrupt(signal.SIGINT, frame)

    def cancel_next(self) -> None:
        """Go on with the newest member that is left."""
        if self.scopes:
            self.scopes[-1].cancel()
        else:
            self.all_ended.set()

    def _end_or_show(
        self, kind: type[BaseException], error: BaseException, trace: TracebackType | None
    ) -> None:
        """What ends the program is the signal, unless something else went wrong."""
        if _is_interrupt(error):
            self._end_all()
        self._show(kind, error, trace)

    def _end_child(self) -> None:
        if _is_interrupt(sys.exc_info()[1]):
            self._end_all()

    def _end_all(self) -> NoReturn:
        for each in tuple(self.elsewhere):
            each.finish()
        for stream in (sys.stdout, sys.stderr):
            with suppress(AttributeError, OSError, ValueError):  # there is none, or it is closed
                stream.flush()
        _end()


def _is_interrupt(error: BaseException | None) -> bool:
    return error is not None and BaseExceptionGroup("", [error]).split(KeyboardInterrupt)[1] is None


def _end() -> NoReturn:
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.raise_signal(signal.SIGTERM)
    os._exit(128 + signal.SIGTERM)  # process 1 of a container: the kernel spares it


def _forget_in_child() -> None:
    if isinstance(signal.getsignal(signal.SIGTERM), _Handler):
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


if hasattr(os, "register_at_fork"):  # not on Windows, which has no fork
    os.register_at_fork(after_in_child=_forget_in_child)
