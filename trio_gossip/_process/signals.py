"""Graceful shutdown on SIGTERM, for programs that have no handler of their own.

First the members finish their calls and jobs, while the program is still running: a handler may
need a connection pool or a task that the program's blocks own.

Then each member's block is cancelled, newest first, since an older block may enclose a newer one.
Each member flushes and leaves, as it does whenever its block ends. When all members have left, the
program is interrupted as if by Ctrl-C. Cancelling the whole trio run would be simpler, but code
around the blocks could then not await anything during cleanup, and code outside the run would see a
``Cancelled``.

Members that run in their own threads have no block that this module can cancel. Instead the program
is interrupted, which ends their blocks, and the signal terminates the process after the last member
has left. If the program has its own SIGINT handler, that handler is tried first, but it cannot make
the process ignore SIGTERM. If the program's own SIGTERM handler has passed the signal on, the
interrupt is held back while the program is ending by itself, so that it chooses its exit code.

Known limits:

* If a member in its own thread is already draining at the signal, the interrupt follows
  ``OWN_HANDLER_SECONDS`` after the drain.
* A block that is opened after the signal is cancelled without a chance to finish its calls first.
* Python can miss a SIGTERM that arrives just before the main thread blocks, until the call ends.
* If a repeated wake crosses the interrupt, and the cleanup begins with a call into C that lasts
  ``REPEAT_SECONDS``, the wake counts as a second SIGTERM.
* A forked child can miss a SIGTERM, such as that of ``Process.terminate``, in its first moments.
* The process hangs if an exit handler joins a thread that is itself waiting for the main thread.

The public ways fail:

* ``atexit`` and ``finally``: SIGTERM's default action runs neither.
* ``trio.open_signal_receiver`` and ``loop.add_signal_handler``: they replace the program's handler,
  and need a loop in the main thread.
* ``signal.getsignal``: it misses a handler that C code has installed after Python's start.
* A handler that calls ``sys.exit``: it unwinds the program before the calls have finished, and the
  supervisor sees an exit code instead of the signal. Raising the signal again skips the exit
  handlers, which no public function runs.

This module can go when Python unwinds a program at SIGTERM as it does at Ctrl-C, and lets a library
finish its work first; or if programs have to handle SIGTERM themselves.
"""

from __future__ import annotations

import atexit
import ctypes
import math
import os
import signal
import sys
import threading
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import TYPE_CHECKING, Final, NoReturn, Protocol

import attrs
import trio

from trio_gossip._model.errors import ClusterStoppedError
from trio_gossip._process.chained_handler import ChainedHandler, call_later
from trio_gossip._process.ctrl_c import unwrap_handler
from trio_gossip._process.fork import notice_fork, register_fork_hooks
from trio_gossip._process.libraries import find_asyncio_loop, is_exiting
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip._util.real_clock import monotonic

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop
    from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Generator
    from concurrent.futures import Future
    from types import FrameType, TracebackType

OWN_HANDLER_SECONDS: Final = 3.0
"""Time in seconds that a program's own handler of SIGINT or SIGTERM has to stop the members, or
that a program has for its cleanup if it was already stopping them. A KeyboardInterrupt follows.
"""

REPEAT_SECONDS: Final = 1.0
"""Time in seconds after SIGTERM in which another one is ignored. Hypercorn sends two, and so does a
supervisor that signals both a process and its group.
"""

_RESEND_SECONDS: Final = 0.5
"""Time in seconds before the main thread is woken again, if the handler has not resumed."""

_MAX_RESENDS: Final = 3
"""How often the main thread is woken again. C code often restarts its wait after each signal, so
endless repeats could keep it from returning to Python.
"""

_INTERRUPTING: Final = frozenset({"_signal", "asyncio.runners", "trio._core._ki"})
"""Modules whose SIGINT handlers are known to interrupt the program."""

_run_exit_handlers: Final[Callable[[], object]] = getattr(atexit, "_run_exitfuncs", lambda: None)


@attrs.define(eq=False)
class Block:
    """The ``open_member`` block of a member that runs under trio.

    Attributes:
        scope: The scope that SIGTERM cancels.
        opening: The scope in which the transport is opened, which SIGTERM cancels too.
        finish_work: Awaited before the scope is cancelled. Set it once the member exists.
    """

    scope: trio.CancelScope = attrs.field(factory=trio.CancelScope)
    opening: trio.CancelScope = attrs.field(factory=trio.CancelScope)
    finish_work: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint


@asynccontextmanager
async def leave_at_sigterm(*, is_simulated: bool) -> AsyncGenerator[Block]:
    """Make SIGTERM cancel the yielded block's scope, and then terminate the program.

    The caller must enter the scope. This does nothing if the program has its own handler or ignores
    the signal, or outside the main thread, which is the only thread that can install handlers. A
    handler that the program installs later replaces this handler, and may call it.

    Raises:
        KeyboardInterrupt: SIGTERM was received, and the blocks of all members have ended.
    """
    block = Block()
    handler = _Handler() if is_simulated else _find_handler()
    handler.token = trio.lowlevel.current_trio_token()
    handler.blocks.append(block)
    try:
        yield block
    finally:
        handler.blocks.remove(block)
        if handler.was_called:
            handler.cancel_next()
            if not handler.blocks and _is_pool_worker():  # an interrupt would not end it
                handler.end_all()
        handler.release()
    if handler.was_called:
        await handler.all_ended.wait()
        raise KeyboardInterrupt


class ThreadMember(Protocol):
    """A member that runs in a thread of its own."""

    is_ending: bool
    ended: Future[None]

    def finish_work(self) -> Future[None] | None:
        """Return a future that completes when the accepted work has finished, or None."""
        ...

    def finish_at_exit(self) -> None:
        """Drain, leave the cluster, and wait until the thread has ended."""
        ...


def interrupt_at_sigterm(members: Collection[ThreadMember]) -> Callable[[], None]:
    """Make SIGTERM act like Ctrl-C and then terminate the program, while ``members`` are running.

    This does nothing in the cases in which :func:`leave_at_sigterm` does nothing.
    ``members`` is a live collection. The returned function removes the handler if none is left.
    """
    handler = _find_handler()
    handler.threads = members
    return handler.release


@contextmanager
def waking_at_sigterm(
    loop: AbstractEventLoop, members: Collection[ThreadMember]
) -> Generator[None]:
    """Apply :func:`interrupt_at_sigterm` within the block, and make SIGTERM wake the asyncio loop.

    Otherwise a signal that arrives just before the loop blocks waits until the loop next wakes up.
    """
    interrupt_at_sigterm(members)
    handler = signal.getsignal(signal.SIGTERM)
    is_main = threading.current_thread() is threading.main_thread()
    if not (isinstance(handler, _Handler) and is_main):  # the signal is not ours to handle
        yield
        return
    handler.install(loop)
    handler.loop_blocks += 1
    try:
        yield
    finally:
        handler.loop_blocks -= 1
        # A loop that closes resets its signals, which would drop the handler of other members. So
        # the last block takes the signal from the loop, unless the program has replaced the
        # handler. If the loop is not running, the garbage collector is closing the block.
        is_ours = signal.getsignal(signal.SIGTERM) is handler
        if is_ours and loop.is_running() and not handler.loop_blocks:
            with suppress(NotImplementedError):  # on Windows
                loop.remove_signal_handler(signal.SIGTERM)
            signal.signal(signal.SIGTERM, handler)
            handler.release()


def _find_handler() -> _Handler:
    """Install and return the shared handler, or return an inactive one if that is not possible."""
    found = signal.getsignal(signal.SIGTERM)
    handler = found if isinstance(found, _Handler) else _Handler()
    if found not in (signal.SIG_DFL, handler):  # the program handles or ignores the signal
        return _Handler()
    if _get_c_handler() not in {None, handler.c_handler}:  # a server written in C handles it
        return _Handler()
    try:
        signal.signal(signal.SIGTERM, handler)
    except ValueError:  # not the main thread
        return _Handler()
    handler.c_handler = _get_c_handler()
    return handler


def _get_c_handler() -> int | None:
    """Return the address of the C function that handles SIGTERM, or None if there is none.

    :func:`signal.getsignal` does not see a handler that C code has installed, as uWSGI does.
    """
    try:
        get = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int)(("PyOS_getsig", ctypes.pythonapi))
    except AttributeError:  # the interpreter does not export its C API
        return None
    address: int | None = get(signal.SIGTERM)
    return address


class _Handler:
    """The SIGTERM handler that is installed while members are running.

    Only the main thread can interrupt the program. So when a wait in another thread has ended,
    that thread sends SIGTERM to the main thread again, and the handler *resumes*.

    Attributes:
        token: The token of the trio run that has the blocks. It is set with the first block.
        blocks: The open blocks of members under trio, oldest first.
        threads: The members that run in threads of their own.
        c_handler: The address of the C function through which Python calls this handler.
        loop_blocks: The number of open :func:`waking_at_sigterm` blocks.
        all_ended: Set when the last block has ended after SIGTERM.
    """

    def __init__(self) -> None:
        self.token: trio.lowlevel.TrioToken
        self.blocks: list[Block] = []
        self.threads: Collection[ThreadMember] = ()
        self.c_handler: int | None = None
        self.loop_blocks = 0
        self._is_resuming = False
        """Whether the next SIGTERM is the handler's own."""
        self._has_sent_sigint = False
        """Whether the program's own SIGINT handler has had its chance."""
        self._chained: ChainedHandler | None = None
        """The program's own SIGTERM handler, if that has passed the signal on."""
        self._called_at = math.inf
        self.all_ended = trio.Event()
        self._previous_excepthook = sys.excepthook

    @property
    def was_called(self) -> bool:
        return self._called_at < math.inf

    def install(self, loop: AbstractEventLoop | None) -> None:
        """Replace the handler of the process, and that of ``loop``."""
        if loop is not None:
            with suppress(NotImplementedError):  # on Windows
                # Only the side effect counts: the loop installs its wakeup descriptor.
                loop.add_signal_handler(signal.SIGTERM, lambda: None)
        signal.signal(signal.SIGTERM, self)

    def release(self) -> None:
        """Restore the default action, unless a member is left or the process is terminating."""
        if self.was_called or self.has_members():
            return
        if signal.getsignal(signal.SIGTERM) is self:  # the program may have installed its own
            with suppress(ValueError):  # not the main thread; the handler then acts as the default
                signal.signal(signal.SIGTERM, signal.SIG_DFL)

    def has_members(self) -> bool:
        notice_fork()
        return bool(self.blocks or self.threads)

    def __call__(self, _number: int, frame: FrameType | None) -> None:
        if self._is_resuming:
            self._is_resuming = False
            if self._chained is not None and self._chained.is_ending_program():
                self._resume_after([], OWN_HANDLER_SECONDS)  # it may yet carry on instead
            else:
                self._interrupt(frame)
            return
        if 0 <= monotonic() - self._called_at < REPEAT_SECONDS:
            return
        if self.was_called or not self.has_members():  # a later signal, or nothing to drain
            _end()

        self._called_at = monotonic()
        if signal.getsignal(signal.SIGTERM) is not self:
            # The program's handler has passed the signal on. The second stage starts with another
            # SIGTERM, which has to arrive here and must not run that handler again.
            self.install(find_asyncio_loop())
            self._chained = ChainedHandler(frame, self.threads)
            self._chained.warn_later(self.has_members)
        self._hook_into_exits()

        # Let the work finish before the program is interrupted.
        if self.blocks:
            self.token.run_sync_soon(trio.lowlevel.spawn_system_task, self._cancel_after_work)
        elif drains := self._finish_work_in_threads():
            # The program's handler may only have set a flag, which the program has yet to notice.
            self._resume_after(drains, 0.0 if self._chained is None else OWN_HANDLER_SECONDS)
        else:
            self._interrupt(frame)

    def _hook_into_exits(self) -> None:
        """Make the process end by the signal, wherever the coming interrupt will be caught."""
        self._previous_excepthook = sys.excepthook
        sys.excepthook = self._excepthook
        for name in ("click.globals", "typer._click.globals"):
            get_context = getattr(sys.modules.get(name), "get_current_context", None)
            if get_context is not None and (context := get_context(silent=True)) is not None:
                context.find_root().call_on_close(self._end_command)
        processes = sys.modules.get("multiprocessing.util")
        if processes is not None:  # its child processes do not call sys.excepthook
            # Only a negative priority runs after multiprocessing has ended this process's children,
            # which the signal would leave behind.
            processes.Finalize(None, self._end_child, exitpriority=-1)

    async def _cancel_after_work(self) -> None:
        async with ProtectedNursery() as nursery:
            for block in self.blocks:
                nursery.start_soon(block.finish_work)
        self.cancel_next()

    def _finish_work_in_threads(self) -> list[Future[None]]:
        if not hasattr(signal, "pthread_kill"):  # on Windows the handler could not resume
            return []
        futures = [member.finish_work() for member in tuple(self.threads)]
        return [future for future in futures if future is not None]

    def _resume_after(self, futures: list[Future[None]], seconds: float = 0.0) -> None:
        """Wake the main thread with the signal again, ``seconds`` after all futures are done."""
        if futures:
            first, *others = futures
            first.add_done_callback(lambda _: self._resume_after(others, seconds))
            return
        if seconds:
            call_later(seconds, lambda: self._resume_after([]))
            return
        if self._is_installed():  # a loop that closes removes the handler
            self._is_resuming = True
            self._wake_main_thread(_MAX_RESENDS)

    def _is_installed(self) -> bool:
        installed: object = signal.getsignal(signal.SIGTERM)
        return installed is self

    def _wake_main_thread(self, resends: int) -> None:
        """Send SIGTERM to the main thread, and repeat that while the handler has not resumed.

        If a signal arrives just before that thread blocks, Python runs the handler only after the
        blocking call, which may never return. An idle member can finish its drain at that moment.
        """
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)
        if self._is_resuming and resends > 0:
            call_later(_RESEND_SECONDS, lambda: self._wake_again(resends - 1))

    def _wake_again(self, resends: int) -> None:
        if self._is_resuming and self._is_installed():
            # If the handler resumes just now, it must ignore this signal as a repeat.
            self._called_at = monotonic()
            self._wake_main_thread(resends)

    def _interrupt(self, frame: FrameType | None) -> None:
        """Interrupt the main thread as Ctrl-C does, or terminate if the program has finished."""
        if is_exiting() or _is_pool_worker():  # an interrupt would not end the process
            # Python starts the exit handlers only when all threads but daemons have ended,
            # including the main thread. Until then they are certain not to have run.
            if any(not thread.daemon and thread.is_alive() for thread in threading.enumerate()):
                self._run_exit_handlers_early()
            self.end_all()

        sigint_handler = unwrap_handler(signal.getsignal(signal.SIGINT))  # this is no Ctrl-C
        members = tuple(self.threads)
        can_resume = hasattr(signal, "pthread_kill")  # not on Windows
        if can_resume and members and all(member.is_ending for member in members):
            # The program is stopping by itself. Cut short neither the drains nor what follows them.
            if self._chained is None:  # otherwise the program chooses the exit code
                atexit.register(self._end_at_exit, os.getpid())
            self._resume_after([member.ended for member in members], OWN_HANDLER_SECONDS)
        elif not callable(sigint_handler) or self._has_sent_sigint:
            # SIGINT is ignored, as in a background job, or its handler has not ended the program.
            _raise_keyboard_interrupt()
        elif _is_known_to_interrupt(sigint_handler):
            sigint_handler(signal.SIGINT, frame)  # under asyncio it cancels the main task
        else:
            # Try the program's own handler, and come back in case it does not stop the members.
            self._has_sent_sigint = True
            if can_resume:
                self._resume_after([], OWN_HANDLER_SECONDS)
            signal.raise_signal(signal.SIGINT)  # an event loop sees only a real signal

    def cancel_next(self) -> None:
        if self.blocks:
            self.blocks[-1].opening.cancel()
            self.blocks[-1].scope.cancel()
        else:
            self.all_ended.set()

    def _excepthook(
        self, kind: type[BaseException], error: BaseException, trace: TracebackType | None
    ) -> None:
        """Terminate by SIGTERM if the exception is the interrupt; otherwise print the exception."""
        if _is_interrupt(error):
            self._run_exit_handlers_early()
            self.end_all()
        self._previous_excepthook(kind, error, trace)

    def _end_command(self) -> None:
        """Terminate by SIGTERM at exit, if the interrupt has ended a command of click or typer.

        They catch the interrupt and exit with 1 or 130, which a supervisor treats as a failure.
        """
        if _is_interrupt(sys.exception()):
            atexit.register(self._end_at_exit, os.getpid())

    def _end_at_exit(self, pid: int) -> None:
        """Terminate by SIGTERM from an exit handler that the process ``pid`` has registered."""
        atexit.unregister(self._end_at_exit)  # or it would be run again below
        if pid == os.getpid():  # a forked child inherits the handler, but got no signal
            _run_exit_handlers()  # the older ones, which would otherwise never run
            self.end_all()

    def _run_exit_handlers_early(self) -> None:
        """Run the exit handlers without waiting for threads and children, which got no signal."""
        if (processes := sys.modules.get("multiprocessing.util")) is not None:
            if processes.process.parent_process() is not None:  # the handlers may be the parent's
                return
            # This handler would wait for the child processes.
            atexit.unregister(getattr(processes, "_exit_function", lambda: None))
        atexit.unregister(self._end_at_exit)
        _run_exit_handlers()

    def _end_child(self) -> None:
        """Terminate by SIGTERM if the interrupt has ended a child process of multiprocessing."""
        if _is_interrupt(sys.exception()):
            self.end_all()

    def end_all(self) -> NoReturn:
        """Let the members in threads leave, and terminate by SIGTERM."""
        for member in tuple(self.threads):
            member.finish_at_exit()
        for stream in (sys.stdout, sys.stderr):  # the signal would lose what a pipe has buffered
            with suppress(AttributeError, OSError, ValueError):  # the stream is None or closed
                stream.flush()
        _end()


def _is_known_to_interrupt(sigint_handler: object) -> bool:
    function = getattr(sigint_handler, "func", sigint_handler)  # asyncio's is a partial
    return getattr(function, "__module__", "") in _INTERRUPTING


def _raise_keyboard_interrupt() -> None:
    """Raise KeyboardInterrupt here, or under asyncio in a callback, so that no task gets it."""
    loop = find_asyncio_loop()
    if loop is None:
        raise KeyboardInterrupt
    loop.call_soon_threadsafe(signal.default_int_handler, signal.SIGINT, None)


def _is_pool_worker() -> bool:
    """Return whether this process would send an interrupt to its parent, and take the next task.

    The workers of ``ProcessPoolExecutor`` do that, and those of loky, which joblib uses.
    """
    processes = sys.modules.get("multiprocessing.process")
    if processes is None:
        return False
    target = getattr(processes.current_process(), "_target", None)
    return getattr(target, "__name__", "") == "_process_worker"


def _is_interrupt(error: BaseException | None) -> bool:
    """Return whether an error only results from SIGTERM, as in tasks that outlive a member."""
    if error is None:
        return False
    # Wrapping it in a group covers a single error and nested groups alike.
    _, others = BaseExceptionGroup("", [error]).split((KeyboardInterrupt, ClusterStoppedError))
    return others is None


def _end() -> NoReturn:
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.raise_signal(signal.SIGTERM)
    os._exit(128 + signal.SIGTERM)  # the kernel does not kill a container's PID 1


def _forget_in_child() -> None:
    if isinstance(signal.getsignal(signal.SIGTERM), _Handler):
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


register_fork_hooks(after_in_child=_forget_in_child)
