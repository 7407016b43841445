"""Ctrl-C in the code of the program that a member runs under trio.

Handlers and jobs inherit the member's protection, so trio keeps a Ctrl-C for the main task's next
checkpoint. That never comes if one of them blocks. So while members run, a wrapper around trio's
SIGINT handler lifts the protection of such code for a repeated Ctrl-C. If the program catches the
interrupt and goes on, the next Ctrl-C is a first one again. The member's own methods stay
protected, so code that is inside one at that moment goes on, and needs yet another Ctrl-C.

An interrupt that the member receives from the program's code is *shared*: the main task gets one
too. The member therefore only ends that call or run, and then drains and leaves as at any Ctrl-C.
If the main task has made that call, it may get the interrupt and an ``AnswerError`` in one group.

The public way is to mark the calling functions with ``trio.lowlevel.disable_ki_protection`` for
good. But then the first Ctrl-C would already be raised at any line of a handler or a job, also of
one that was about to reach a checkpoint. Trio's handler treats a repeated signal like the first.

This module can go when trio can defer a first Ctrl-C but raise a second in the same code, and tells
the main task of each Ctrl-C that it raises elsewhere.
"""

from __future__ import annotations

import signal
import sys
import threading
from contextlib import contextmanager, suppress
from traceback import walk_stack, walk_tb
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

import trio

from trio_gossip._util.real_clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Callable, Generator
    from types import CodeType, FrameType

REPEAT_SECONDS: Final = 1.0
"""Time in seconds after the first Ctrl-C in which another one counts as the same. A wrapper that
forwards the signal, although its child gets it from the terminal too, delivers two at once.
"""

_PACKAGES: Final = ("trio_gossip", "trio_gossip_transports")

_CALLERS: Final = {
    ("trio_gossip._runtime.callbacks", "call_async"),
    ("trio_gossip._runtime.jobs.function", "await_outcome"),
    ("trio_gossip._runtime.rpc.streaming", "send_items"),
    ("trio_gossip._runtime.rpc.streaming", "close_generator"),
    ("trio_gossip._api.typed.streams", "in_task"),
}
"""The functions that run a handler or a job, by module and name. Whatever else the member calls,
such as a transport or a log handler, works for the member and is never interrupted.
"""

_SHARED_NOTE: Final = "Ctrl-C has interrupted a handler or a job of a trio-gossip member."


class _Wrapper(trio.abc.Instrument):
    """The SIGINT handler that is installed in place of trio's while members are running.

    Attributes:
        trio_handler: The handler that trio has installed for its run.
        members: For each running member, a function that returns whether it is leaving.
    """

    def __init__(self, trio_handler: Callable[[int, FrameType | None], object]) -> None:
        self.trio_handler = trio_handler
        self.members: set[Callable[[], bool]] = set()
        self._first_at: float | None = None
        self._has_loop_run = False
        """Whether the loop has run since the first Ctrl-C, so that trio could deliver it."""
        self._token = trio.lowlevel.current_trio_token()

    def __call__(self, number: int, frame: FrameType | None) -> None:
        now = monotonic()
        if self._first_at is None or self._has_program_gone_on():
            self._first_at = now
            self._has_loop_run = False
            with suppress(trio.RunFinishedError):  # the wrapper may stay until `after_run`
                self._token.run_sync_soon(self._record_loop_run)
        self.trio_handler(number, frame)  # it raises, or keeps the interrupt for the main task

        is_repeated = now - self._first_at >= REPEAT_SECONDS
        # If the program's own handler has passed the signal on, it decides what a repeat means.
        if is_repeated and self._is_installed() and (caller := _find_caller(frame)):
            # Trio decides again, so its own code and what the program has protected stay safe.
            try:
                with _unprotected(caller):
                    self.trio_handler(number, frame)
            except KeyboardInterrupt as interrupt:
                interrupt.add_note(_SHARED_NOTE)
                raise

    def _record_loop_run(self) -> None:
        self._has_loop_run = True

    def _has_program_gone_on(self) -> bool:
        """Return whether the program has received the first Ctrl-C, and keeps its members."""
        if not self._has_loop_run:
            return False
        # A job in the program's own task cleans up before the interrupt ends the member's block.
        if isinstance(sys.exception(), KeyboardInterrupt | trio.Cancelled):
            return False
        members = self.members.copy()  # the garbage collector may end one meanwhile
        return not any(is_leaving() for is_leaving in members)

    def _is_installed(self) -> bool:
        installed: object = signal.getsignal(signal.SIGINT)
        return installed is self

    def uninstall(self) -> None:
        """Restore trio's handler, unless the program has installed its own meanwhile."""
        # The garbage collector may end a member in any thread.
        if self._is_installed() and threading.current_thread() is threading.main_thread():
            signal.signal(signal.SIGINT, self.trio_handler)
            self._first_at = None

    def after_run(self) -> None:
        """Restore trio's handler before trio removes it. Trio calls this at the end of its run.

        A program that has replaced the wrapper for a while may put it back after the last member.
        """
        self.uninstall()


_WRAPPER: Final = trio.lowlevel.RunVar[_Wrapper]("trio_gossip.ctrl_c")


def watch_ctrl_c(is_leaving: Callable[[], bool]) -> Callable[[], None]:
    """Let a repeated Ctrl-C interrupt the handlers and jobs of a member in the current trio run.

    This does nothing if the program handles or ignores the signal, or outside the main thread.
    The signal handler calls ``is_leaving``. Call the result when the member has stopped.
    """
    found: Any = signal.getsignal(signal.SIGINT)
    is_trios = getattr(unwrap_handler(found), "__module__", "") == "trio._core._ki"
    if not is_trios or threading.current_thread() is not threading.main_thread():
        return lambda: None
    try:
        wrapper = _WRAPPER.get()
    except LookupError:
        wrapper = _Wrapper(unwrap_handler(found))
        _WRAPPER.set(wrapper)
        trio.lowlevel.add_instrument(wrapper)
    signal.signal(signal.SIGINT, wrapper)
    wrapper.members.add(is_leaving)

    def release() -> None:
        wrapper.members.discard(is_leaving)
        if not wrapper.members:
            wrapper.uninstall()

    return release


def unwrap_handler(sigint_handler: Any) -> Any:
    """Return the SIGINT handler that would be installed if no member were running."""
    return sigint_handler.trio_handler if isinstance(sigint_handler, _Wrapper) else sigint_handler


def share_if_ctrl_c(error: BaseException) -> None:
    """Interrupt the main task too, if Ctrl-C has caused the error of a worker thread.

    Trio does not protect a function that ``trio.from_thread`` runs, and hands its error to the
    thread. A ``KeyboardInterrupt`` that the program has raised itself is no Ctrl-C.
    """
    wrapper: object = signal.getsignal(signal.SIGINT)
    for interrupt in _find_interrupts(error):
        codes = [frame.f_code for frame, _ in walk_tb(interrupt.__traceback__)]
        if isinstance(wrapper, _Wrapper) and _Wrapper.__call__.__code__ in codes:
            interrupt.add_note(_SHARED_NOTE)
            wrapper.trio_handler(signal.SIGINT, None)  # without a frame, trio never raises here


def is_shared_interrupt(error: BaseException) -> bool:
    """Return whether an error holds a Ctrl-C that the main task gets too."""
    return any(
        _SHARED_NOTE in getattr(interrupt, "__notes__", ()) for interrupt in _find_interrupts(error)
    )


def _find_interrupts(error: BaseException) -> Generator[KeyboardInterrupt]:
    if isinstance(error, KeyboardInterrupt):
        yield error
    elif isinstance(error, BaseExceptionGroup):
        group: BaseExceptionGroup[BaseException] = error  # pyright: ignore[reportUnknownVariableType] - isinstance leaves the parameter open
        for inner in group.exceptions:
            yield from _find_interrupts(inner)


def _find_caller(interrupted: FrameType | None) -> CodeType | None:
    """Return the code that has called the running handler or job, or None if the member runs."""
    if interrupted is None:
        return None
    for frame, _ in walk_stack(interrupted):
        module = str(frame.f_globals.get("__name__"))
        if module.partition(".")[0] in _PACKAGES:
            is_calling = frame is not interrupted and (module, frame.f_code.co_name) in _CALLERS
            return frame.f_code if is_calling else None
    return None


@contextmanager
def _unprotected(code: CodeType) -> Generator[None]:
    """Lift the protection of a function of the member, and of what it calls, within the block."""
    function: Any = SimpleNamespace(__code__=code)  # trio marks a function by its code
    trio.lowlevel.disable_ki_protection(function)
    try:
        yield
    finally:
        trio.lowlevel.enable_ki_protection(function)
