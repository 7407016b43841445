"""The log handler behind ``GossipNetwork.note_logs``, which adds the programs' lines to the story.

Loggers belong to the whole Python process, so they are changed only while a test or a run lasts.
"""

from __future__ import annotations

import logging
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING
from weakref import WeakSet

from trio_gossip.testing.kit.tasks import CURRENT_PROCESS

if TYPE_CHECKING:
    from collections.abc import Callable, Generator


class ProgramLogs(logging.Handler):
    """A handler for the loggers that a test has named.

    Args:
        tell: Adds a sentence to the story, under the name of a process. Any thread may call it.
    """

    def __init__(self, tell: Callable[[str, str], None]) -> None:
        super().__init__()
        self._tell = tell
        self._loggers: list[logging.Logger] = []
        self._undo: ExitStack | None = None
        self._told: WeakSet[logging.LogRecord] = WeakSet()

    @property
    def is_attached(self) -> bool:
        """Return whether a block of :meth:`attached` is open."""
        return self._undo is not None

    def add(self, logger: logging.Logger) -> None:
        """Handle a logger's records, in the present block of :meth:`attached` and in later ones."""
        self._loggers.append(logger)
        if self._undo is not None:
            self._attach(logger, self._undo)

    @contextmanager
    def attached(self) -> Generator[None]:
        """Attach the handler to its loggers for a block, and then restore them."""
        outer = self._undo  # a test that is not async calls `run` within its fixture's block
        with ExitStack() as undo:
            if outer is None:
                self._undo = undo
                for logger in self._loggers:
                    self._attach(logger, undo)
            try:
                yield
            finally:
                self._undo = outer

    def _attach(self, logger: logging.Logger, undo: ExitStack) -> None:
        logger.addHandler(self)
        undo.callback(logger.removeHandler, self)
        # A program usually sets its level at startup, in code that a test does not run.
        if logger.getEffectiveLevel() > logging.INFO:
            undo.callback(logger.setLevel, logger.level)
            logger.setLevel(logging.INFO)

    def emit(self, record: logging.LogRecord) -> None:
        """Add a record's level and message to the story."""
        if record.name.partition(".")[0] == "trio_gossip":
            return  # the story has the library's warnings already, without the program's values
        if record in self._told:
            return  # the test has named both a logger and its parent
        tasks = CURRENT_PROCESS.get()
        if tasks is not None and tasks.is_dead:
            return  # a real process that is killed runs no cleanup
        self._told.add(record)
        try:
            message = record.getMessage()
        except Exception:  # a wrong format must not raise in the program
            self.handleError(record)
        else:
            self._tell("" if tasks is None else tasks.name, f"logs {record.levelname}: {message}")
