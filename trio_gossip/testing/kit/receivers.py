"""SIGTERM for a program's ``trio.open_signal_receiver``, without a real signal.

A program may have imported that function by name, so it cannot be replaced. Instead, the two
functions of ``signal`` that it calls are wrapped while programs run.
"""

from __future__ import annotations

import signal
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final, cast

from trio_gossip.testing.kit.tasks import CURRENT_PROCESS, Tasks

if TYPE_CHECKING:
    from collections.abc import Callable, Generator


class _SimulatedSignal(int):
    """A signal number that must not reach the system. trio raises it again if nobody reads it."""

    send_again: Callable[[], None]


class _Receivers:
    """The SIGTERM handler of each simulated process. The newest one also gets real signals."""

    def __init__(self) -> None:
        self._handlers: dict[Tasks, Any] = {}
        self._test_handler: Any = None
        self._open_blocks = 0
        self._real_install = signal.signal
        self._real_raise = signal.raise_signal

    @contextmanager
    def watching(self) -> Generator[None]:
        """Note the handlers that processes install in a block. Blocks may end in any order."""
        module = cast("Any", signal)
        if self._open_blocks == 0:
            # A test's mock that has outlasted a block puts a wrapper back, which would call itself.
            if module.signal != self._install:
                self._real_install = module.signal
            if module.raise_signal != self._raise:
                self._real_raise = module.raise_signal
            module.signal = self._install
            module.raise_signal = self._raise
        self._open_blocks += 1
        try:
            yield
        finally:
            self._open_blocks -= 1
            if self._open_blocks == 0:
                module.signal = self._real_install
                module.raise_signal = self._real_raise
                if self._handlers:  # a program has not put the previous handler back
                    self._handlers.clear()
                    self._real_install(signal.SIGTERM, self._test_handler)

    def is_open(self, process: Tasks) -> bool:
        module = getattr(self._handlers.get(process), "__module__", None) or ""
        return module.startswith("trio.")

    def send(self, process: Tasks, send_again: Callable[[], None]) -> None:
        """Pass SIGTERM to an open receiver. If that closes unread, ``send_again`` is called."""
        number = _SimulatedSignal(signal.SIGTERM)
        number.send_again = send_again
        self._handlers[process](number, None)

    def _install(self, signalnum: int, handler: Any) -> Any:
        replaced = self._real_install(signalnum, handler)
        process = CURRENT_PROCESS.get()
        if signalnum != signal.SIGTERM or process is None:
            return replaced
        if not self._handlers:
            self._test_handler = replaced

        # Processes end in any order, so none may be given the handler of another to put back.
        previous = self._handlers.pop(process, self._test_handler)
        if handler is not self._test_handler:
            self._handlers[process] = handler
        newest = next(reversed(self._handlers.values()), self._test_handler)
        self._real_install(signalnum, newest)
        return previous

    def _raise(self, number: int) -> None:
        if isinstance(number, _SimulatedSignal):
            number.send_again()
        else:
            self._real_raise(number)


RECEIVERS: Final = _Receivers()
