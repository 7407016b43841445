"""The number of threads that a plain handler may use without starving the member's own thread.

That thread waits for the GIL after each system call, behind all threads that compute. Under a CPU
limit, a few dozen of them get the member declared failed, and a thread that has started cannot be
stopped. So a handler gets more threads only after a *check*: the member's thread sleeps twice, and
sees how long that takes, and whether the handler's threads compute meanwhile.

* If they only wait, they get many more. Fewer would not help against whatever else computes.
* If they compute and the check is on time, they get some more, so that short calls do not wait for
  long ones. Only some, because the GIL is not fair, and a check may be lucky.
* If they compute and the check is late, they get few, and further calls wait. The switch interval
  is shortened too, which lets the member bear many more.
"""

from __future__ import annotations

import enum
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._util.cpu_time import read_cpu_clock, used_by_process
from trio_gossip._util.real_clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._api.blocking.mailbox import Post

THREADS_UNCHECKED: Final = 8
"""The number of threads that a handler may use without a check."""

THREADS_WHILE_LATE: Final = 2
"""The number of threads that a handler may use while they make the member's thread late."""

LATE_SECONDS: Final = 0.6
"""Seconds after which a check is late."""

LAPSE_SECONDS: Final = 1.0
"""Seconds after which a handler loses the threads that it does not use."""

_START_SECONDS: Final = 0.0001
"""The CPU time that a thread may need to begin its call. It does not count as computing."""

_COMPUTING_SHARE: Final = 0.1
"""The least share of the process's CPU time that a handler's threads use if they compute."""


class Finding(enum.Enum):
    """What a check has found out about a handler's threads."""

    WAITING = enum.auto()
    COMPUTING = enum.auto()
    STARVING = enum.auto()
    """They compute, and the member's thread is late."""

    def count_threads(self, busy: int) -> int:
        """Return how many threads a handler may use, if it uses ``busy`` ones."""
        match self:
            case Finding.WAITING:
                return max(THREADS_UNCHECKED, 8 * busy)
            case Finding.COMPUTING:
                return busy + max(2, busy // 2)
            case Finding.STARVING:
                return THREADS_WHILE_LATE


def judge(seconds: float, busy: int, used: float, used_by_all: float) -> Finding:
    """Judge a check by its length, and the CPU time of ``busy`` threads and of all threads."""
    if used <= max(_START_SECONDS * busy, _COMPUTING_SHARE * used_by_all):
        return Finding.WAITING
    return Finding.COMPUTING if seconds < LATE_SECONDS else Finding.STARVING


class _Check:
    """A check that begins now, of the threads with these CPU clocks."""

    def __init__(self, clocks: list[int | None]) -> None:
        self.began_at = monotonic()
        self._used_by_all = used_by_process()
        self._used = {clock: read_cpu_clock(clock) for clock in clocks if clock is not None}
        self._lacks_clocks = None in clocks

    def find(self) -> Finding:
        used = sum(max(0.0, read_cpu_clock(clock) - then) for clock, then in self._used.items())
        used_by_all = used_by_process() - self._used_by_all
        if self._lacks_clocks:  # the threads may have used all of it
            used = used_by_all
        return judge(monotonic() - self.began_at, len(self._used), used, used_by_all)


class ThreadAllowance:
    """The checks for one handler.

    Args:
        to_member: Schedules a callback in the member's thread.
        on_starved: Called in that thread if the handler's threads have made it late.
        list_clocks: Returns the CPU clock of each thread that runs a call of the handler.
        on_checked: Called after each check. It asks for another if calls still have to wait.

    Attributes:
        threads: The number of threads that the handler may use now.
    """

    def __init__(
        self,
        to_member: Post,
        on_starved: Callable[[], None],
        list_clocks: Callable[[], list[int | None]],
        on_checked: Callable[[], None],
    ) -> None:
        self.threads = THREADS_UNCHECKED
        self._to_member = to_member
        self._on_starved = on_starved
        self._list_clocks = list_clocks
        self._on_checked = on_checked
        self._check: _Check | None = None
        self._lapsing = trio.CancelScope()

    def ask_for_more(self) -> None:
        """Begin a check, unless one is under way. Any thread may call this, but one at a time."""
        check = self._check
        if check is None:
            self._check = check = _Check(self._list_clocks())
            with suppress(LocalProtocolError, RuntimeError):  # the member has stopped
                self._to_member(lambda: self._spawn(check))
        # A starved member needs many seconds to finish its check.
        elif monotonic() > check.began_at + LATE_SECONDS and check.find() is Finding.STARVING:
            self.threads = THREADS_WHILE_LATE

    def _spawn(self, check: _Check) -> None:
        with suppress(RuntimeError):  # trio still runs callbacks after its last system task
            trio.lowlevel.spawn_system_task(self._run, check)

    async def _run(self, check: _Check) -> None:
        self._lapsing.cancel()
        self._lapsing = trio.CancelScope()
        for _ in range(2):  # each sleep gives up the GIL
            await trio.sleep(0.001)
        finding = check.find()
        if finding is Finding.STARVING:
            self._on_starved()
        self.threads = finding.count_threads(len(self._list_clocks()))
        self._check = None
        self._on_checked()
        # A burst of calls that only wait must not leave room for a later one that computes.
        with self._lapsing:
            while self.threads != THREADS_UNCHECKED:
                await trio.sleep(LAPSE_SECONDS)
                used = min(self.threads, 2 * len(self._list_clocks()))
                self.threads = max(THREADS_UNCHECKED, used)
