"""Helpers that run CLI commands, either in this process or as monitored subprocesses."""

from __future__ import annotations

import inspect
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import IO, Any

import pytest
import trio
from click.testing import CliRunner, Result

from tests.process.forked import Forked
from trio_gossip.cli.commands import commands

ROOT = Path(__file__).parents[2]
COMMAND = [sys.executable, "-m", "trio_gossip"]
IMPORTS = """
import runpy
import trio_gossip.cli.agent.agent, trio_gossip.cli.commands
import trio_gossip_transports._encrypted.transport
"""
"""What a forked command has already imported."""

ANY_PORT = "127.0.0.1:0"
PATIENCE = 60
"""Timeout in seconds for waiting for a line. No test result depends on its value."""

SEPARATE_STDERR = (
    {"mix_stderr": False} if "mix_stderr" in inspect.signature(CliRunner).parameters else {}
)
"""Arguments of ``CliRunner``. Before click 8.2, it writes errors to ``stdout`` by default."""

AS_PROCESS_1 = ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child"]
"""Command prefix that runs a program as PID 1, as in a container."""

needs_containers = pytest.mark.skipif(
    shutil.which("unshare") is None
    or subprocess.run([*AS_PROCESS_1, "true"], check=False).returncode,
    reason="needs unshare, and root to create a PID namespace",
)


@contextmanager
def no_files_left() -> Iterator[None]:
    """Make every attempt to open a file descriptor in this process fail during the block."""
    import resource  # Windows lacks it

    limit, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, most))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, most))


def environment() -> dict[str, str]:
    paths = [str(ROOT), str(ROOT / "transports"), os.environ.get("PYTHONPATH", "")]
    return os.environ | {"PYTHONPATH": os.pathsep.join(path for path in paths if path)}


def run(*options: object, given: str | None = None, charset: str = "utf-8") -> Result:
    """Run a command in this process, with ``charset`` as the terminal's encoding."""
    runner = CliRunner(charset, **SEPARATE_STDERR)
    return runner.invoke(commands, [str(option) for option in options], input=given)


async def command(*options: object, given: str | None = None) -> Result:
    """Run a command in a worker thread, so that agents in this process can respond to it."""
    return await trio.to_thread.run_sync(partial(run, *options, given=given))


def refusal(*options: object) -> str:
    """Run a command that must reject its input, and return its one-line error."""
    result = run(*options)
    assert_refused(result.exit_code, result.stdout, result.stderr)
    return result.stderr


def assert_refused(code: int, output: str, errors: str) -> None:
    assert (code, output, errors.count("\n")) == (2, "", 1), errors
    assert errors.startswith("trio-gossip: ")


def run_python(code: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run Python code in a subprocess."""
    command = [sys.executable, "-c", code, *arguments]
    more = {"capture_output": True, "text": True, "timeout": 2 * PATIENCE, "check": False}
    return subprocess.run(command, env=environment(), **more)


def run_to_end(*options: str, **more: Any) -> subprocess.CompletedProcess[str]:
    """Run a command that is expected to end by itself."""
    more = {"stdin": subprocess.DEVNULL, "env": environment(), "capture_output": True} | more
    command = [*COMMAND, *options]
    return subprocess.run(command, text=True, timeout=2 * PATIENCE, check=False, **more)


class ForkedCommand:
    """A command in a forked process, with those parts of ``trio.Process`` that tests use."""

    def __init__(self, options: Sequence[str], prelude: str) -> None:
        code = f"{prelude}\nrunpy.run_module('trio_gossip', run_name='__main__')"
        errors, their_errors = os.pipe()
        self._forked = Forked(IMPORTS, code, *options, stderr=their_errors, env=environment())
        os.close(their_errors)
        self.pid = self._forked.pid
        self.stdin = _as_stream(self._forked.stdin)
        self.stdout = _as_stream(self._forked.stdout)
        self.stderr = trio.lowlevel.FdStream(errors)

    def send_signal(self, number: int) -> None:
        self._forked.send_signal(number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    async def wait(self) -> int:
        await trio.lowlevel.wait_readable(self._forked.reports)
        return self._forked.wait()

    def close(self) -> None:
        with self._forked:
            for stream in (self.stdin, self.stdout, self.stderr):
                stream.close()


def _as_stream(pipe: IO[str]) -> trio.lowlevel.FdStream:
    with pipe:
        return trio.lowlevel.FdStream(os.dup(pipe.fileno()))


class Running:
    """A subprocess whose output lines are read on demand."""

    def __init__(self, process: trio.Process | ForkedCommand) -> None:
        self.process = process
        self.lines: list[str] = []
        self._rest = b""
        self.errors = b""
        self._more = trio.Event()

    async def line(self) -> str:
        """Return the next line of standard output, or fail at end of file."""
        stdout = self.process.stdout
        with trio.fail_after(PATIENCE):
            while b"\n" not in self._rest:
                data = await stdout.receive_some()
                assert data, f"standard output ended after {self.lines}; stderr: {self.errors!r}"
                self._rest += data
        line, self._rest = self._rest.split(b"\n", 1)
        self.lines.append(line.decode())
        return self.lines[-1]

    async def line_with(self, part: str) -> str:
        """Return the next line that contains ``part``, skipping others."""
        while part not in (line := await self.line()):
            pass
        return line

    async def event(self, name: str, key: str = "event", **fields: Any) -> dict[str, Any]:
        """Return the next JSON object with this name and these field values, skipping others."""
        while True:
            found = json.loads(await self.line())
            if found[key] == name and all(found[each] == fields[each] for each in fields):
                return found

    async def member_event(self, name: str, member: str) -> dict[str, Any]:
        """Return the next event called ``name`` about ``member``."""
        while True:
            found = await self.event(name)
            if found["member"]["name"] == member:
                return found

    async def rest(self) -> list[dict[str, Any]]:
        """Return all remaining JSON objects, up to end of file."""
        stdout = self.process.stdout
        with trio.fail_after(PATIENCE):
            async for data in stdout:
                self._rest += data
        return [json.loads(line) for line in self._rest.splitlines()]

    async def type(self, text: bytes) -> None:
        await self.process.stdin.send_all(text)

    async def end(self) -> int:
        """Wait for the process to exit, and return its exit code."""
        with trio.fail_after(PATIENCE):
            return await self.process.wait()

    async def error_line(self, part: bytes) -> None:
        """Wait until standard error contains ``part``."""
        with trio.fail_after(PATIENCE):
            while part not in self.errors:
                await self._more.wait()

    async def read_errors(self) -> None:
        async for data in self.process.stderr:
            self.errors += data
            self._more.set()
            self._more = trio.Event()


@asynccontextmanager
async def _started(command: Sequence[str], **more: Any) -> AsyncIterator[trio.Process]:
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    process = await trio.lowlevel.open_process(command, env=environment(), **(pipes | more))
    try:
        yield process
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.wait()
        for stream in filter(None, (process.stdin, process.stdout, process.stderr)):
            await trio.aclose_forcefully(stream)


@asynccontextmanager
async def running(
    *options: str, prelude: str = "", prefix: Sequence[str] = (), **more: Any
) -> AsyncIterator[Running]:
    """Start a command, and kill it at the end of the block if it is still running.

    The process is forked, which saves its imports. Only with ``prefix`` or ``more`` is it a new
    Python.

    Args:
        options: The command's arguments.
        prelude: Code that a forked process runs first, for example to shorten a limit.
        prefix: A wrapper command, for example one that enters another namespace.
        more: Keyword arguments for starting the process.
    """
    async with AsyncExitStack() as stack:
        if prefix or more:
            assert not prelude
            process = await stack.enter_async_context(
                _started([*prefix, *COMMAND, *options], **more)
            )
        else:
            process = stack.enter_context(closing(ForkedCommand(options, prelude)))
        run = Running(process)
        async with trio.open_nursery() as nursery:
            if process.stderr is not None:
                nursery.start_soon(run.read_errors)
            yield run
            nursery.cancel_scope.cancel()


@asynccontextmanager
async def agent(name: str, *options: str, **more: Any) -> AsyncIterator[tuple[Running, str]]:
    """Start an agent, and yield it and its address once it is listening."""
    base = ["agent", "--json", "--profile", "local", "--name", name, "--bind", ANY_PORT]
    async with running(*base, *options, **more) as run:
        started = await run.event("started")
        yield run, started["address"]


async def wait_for_monitors(control: Sequence[str], monitors: Sequence[Running]) -> None:
    """Change a member's tags until each monitor prints that. Nothing else shows its start."""

    async def change_tags() -> None:
        for number in range(10**6):
            await command("tags", f"n={number}", *control)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(change_tags)
        for monitor in monitors:
            await monitor.line_with("member_updated")
        nursery.cancel_scope.cancel()
