"""Child processes that end with the benchmark, and their kernel statistics.

Children write JSON lines to standard output. One thread per child reads the lines into a shared
queue, so a child never blocks on a full pipe.
"""

from __future__ import annotations

import json
import os
import queue
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Self, TypeAlias

from common import harness

Line: TypeAlias = dict[str, Any]

ENDED = "ended"
"""Key of the line that the reader thread appends when a child's output ends."""

TIMEOUT_SECONDS = 60.0
"""Seconds to wait for a child's output before the benchmark fails."""

_IMPORT_PATH = (harness.ROOT / "benchmarks", harness.ROOT, harness.ROOT / "transports")


def child_environment() -> dict[str, str]:
    """Return the environment in which a child can import the benchmarks and this checkout."""
    return os.environ | {"PYTHONPATH": os.pathsep.join(map(str, _IMPORT_PATH))}


def module_command(module: str, *arguments: str) -> list[str]:
    """Return the command that runs a module of the benchmarks in :func:`child_environment`."""
    # Without -P, a file in the current directory could hide the module or the checkout.
    return [sys.executable, "-P", "-m", module, *arguments]


class Child:
    """A child process. ``name`` is the benchmark's label; the process need not know it."""

    def __init__(
        self, name: str, command: list[str], lines: queue.Queue[tuple[Child, Line]]
    ) -> None:
        self.name = name
        self.launched = time.monotonic()
        self._lines = lines
        self.process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=child_environment(),
            text=True,
        )
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        with self.process.stdout as output:
            for line in output:
                self._lines.put((self, json.loads(line)))
        self._lines.put((self, {ENDED: self.name}))

    def send_command(self, do: str, **values: object) -> None:
        """Write a command to the child's standard input."""
        assert self.process.stdin is not None
        self.process.stdin.write(json.dumps({"do": do, **values}) + "\n")
        self.process.stdin.flush()

    def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        self.process.kill()
        self.process.wait()

    # -- kernel statistics --------------------------------------------------------------

    def cpu_seconds(self) -> float:
        """Return the CPU seconds that all threads have used, with nanosecond resolution."""
        # This is the clock id from clock_getcpuclockid(3). /proc/PID/stat only has 10 ms steps.
        return time.clock_gettime((~self.process.pid << 3) | 2)

    def resident_megabytes(self) -> float:
        """Return the current resident memory (RSS) in MB, including shared pages."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        kilobytes = status.partition("VmRSS:")[2].split()[0]
        return int(kilobytes) * 1024 / 1e6


class Children:
    """The child processes of a benchmark, as a context manager that kills them on exit."""

    def __init__(self) -> None:
        self.lines: queue.Queue[tuple[Child, Line]] = queue.Queue()
        self._open: list[Child] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.kill_all()

    def kill_all(self) -> None:
        """Kill all processes and wait for them to exit."""
        for child in self._open:
            child.process.kill()
        for child in self._open:
            child.process.wait()
            assert child.process.stdin is not None
            with suppress(BrokenPipeError):  # a command to a dead child may still be buffered
                child.process.stdin.close()
        self._open.clear()

    def start(self, name: str, command: list[str]) -> Child:
        """Start any program that writes JSON lines."""
        child = Child(name, command, self.lines)
        self._open.append(child)
        return child

    # -- output of the children ---------------------------------------------------------

    def read(self, seconds: float) -> Iterator[tuple[Child, Line]]:
        """Yield lines as they arrive, for ``seconds``."""
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            try:
                yield self.lines.get(timeout=left)
            except queue.Empty:
                return

    def collect(
        self, wanted: Callable[[Child, Line], bool], count: int, seconds: float = TIMEOUT_SECONDS
    ) -> list[tuple[Child, Line]]:
        """Wait for ``count`` lines that satisfy ``wanted``, and discard the others.

        Raises:
            RuntimeError: The lines did not arrive in time, or a process exited.
        """
        found: list[tuple[Child, Line]] = []
        for child, line in self.read(seconds):
            if ENDED in line:
                raise RuntimeError(f"{child.name} exited with code {child.process.wait()}")
            if wanted(child, line):
                found.append((child, line))
                if len(found) == count:
                    return found
        raise RuntimeError(f"only {len(found)} of {count} responses arrived within {seconds:g} s")

    def request(self, child: Child, do: str, **values: object) -> Line:
        """Send a command to a worker and wait for its response."""
        child.send_command(do, **values)
        ((_, line),) = self.collect(lambda who, line: who is child and line.get("done") == do, 1)
        return line

    def request_all(
        self, workers: list[Child], do: str, *, timeout: float = TIMEOUT_SECONDS, **values: object
    ) -> list[Line]:
        """Send the same command to several workers and wait for all responses."""
        for worker in workers:
            worker.send_command(do, **values)
        answers = self.collect(
            lambda who, line: who in workers and line.get("done") == do, len(workers), timeout
        )
        return [line for _, line in answers]
