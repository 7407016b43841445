"""The replays of a failure, each in a new process that runs the user's own command of pytest.

A replay in the same process would see the modules and fixtures that earlier runs have left behind,
and could fail for that reason alone.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Final

from trio_gossip.testing.kit.report import faults_option
from trio_gossip.testing.shrinking.failure import Unknown
from trio_gossip.testing.shrinking.inside_replay import Order

if TYPE_CHECKING:
    import pytest

    from trio_gossip.testing.shrinking.failure import Outcome
    from trio_gossip.testing.shrinking.search import Numbers

SLOWDOWN_MAX: Final = 5
"""Factor by which a replay may be slower than the first run, with the start of pytest."""

SPARE_SECONDS: Final = 30.0
"""Seconds that a replay gets on top of that, before it is killed. Without the faults that made it
fail early, a test runs for longer.
"""

OUTPUT_LINES: Final = 20
"""Number of last lines that are kept of the output of a replay without a result."""


class Replayer:
    """The source of one failure's replays.

    Args:
        config: The configuration of the run in which the test has failed.
        variable: The environment variable from which a new process reads its order.
        selector: The test, with its seed.
        first_seconds: The real time that pytest took to start, and then to run the test.
    """

    def __init__(
        self, config: pytest.Config, variable: str, selector: str, first_seconds: float
    ) -> None:
        self._variable = variable
        self._config = config
        self._selector = selector
        self._limit = SLOWDOWN_MAX * first_seconds + SPARE_SECONDS

    def replay(self, faults: Numbers | None) -> Outcome:
        """Run the test with only some faults, or with None, as it ran at first."""
        with tempfile.TemporaryDirectory(prefix="shrink-", ignore_cleanup_errors=True) as name:
            folder = Path(name)
            order = Order(self._selector, str(folder / "result.json"))
            output = folder / "output.txt"
            ending = self._run(self._command(faults, folder), order, output)
            # A result counts even if the process has then hung, for example on a thread.
            if (result := order.read_result()) is not None:
                return result
            lines = output.read_text(encoding="utf-8", errors="replace").splitlines()
            return Unknown(ending, "\n".join(lines[-OUTPUT_LINES:]))

    def _run(self, command: list[str], order: Order, output: Path) -> str:
        """Run a process, and describe its end. A timeout or Ctrl-C kills it, not its children."""
        # Not a pipe, which a process that the test has left behind would keep open.
        with output.open("wb") as file:
            try:
                process = subprocess.run(  # noqa: S603 - the user's own command
                    command,
                    cwd=self._config.invocation_params.dir,
                    env=os.environ | {self._variable: order.to_json()},
                    stdin=subprocess.DEVNULL,
                    stdout=file,
                    stderr=subprocess.STDOUT,
                    timeout=self._limit,
                    check=False,
                )
            except subprocess.TimeoutExpired:
                return f"was still running after {self._limit:.0f} s, and was killed"
            except OSError as error:
                return f"could not be started: {error}"
        return f"exited with code {process.returncode}, without a result of the test"

    def _command(self, faults: Numbers | None, folder: Path) -> list[str]:
        """Return the user's command, with options that keep the replay from the user's files."""
        config = self._config
        options = [f"--basetemp={folder / 'tmp'}"]  # pytest empties that folder
        if faults is not None:
            options.append(faults_option(faults))
        if config.pluginmanager.has_plugin("cacheprovider"):
            options += ["-o", f"cache_dir={folder / 'cache'}"]
        if config.pluginmanager.has_plugin("logging"):
            options.append(f"--log-file={folder / 'log.txt'}")
        # pytest-xdist and pytest-cov read these before `InsideReplay` could change them.
        if hasattr(config.option, "numprocesses"):
            options.append("--numprocesses=0")
        if hasattr(config.option, "no_cov"):
            options.append("--no-cov")

        arguments = [str(argument) for argument in config.invocation_params.args]
        end = arguments.index("--") if "--" in arguments else len(arguments)
        # `python -m pytest` can import from the working directory, but the command `pytest` cannot.
        imports_from_here = not {"", str(config.invocation_params.dir)}.isdisjoint(sys.path)
        python = [sys.executable] if imports_from_here else [sys.executable, "-P"]
        return [*python, "-m", "pytest", *arguments[:end], *options, *arguments[end:]]
