"""Network namespaces that end with the benchmark, and leave the machine's network untouched."""

from __future__ import annotations

import itertools
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

_numbers = itertools.count()


class NoNamespacesError(Exception):
    """Network namespaces are unavailable. The message gives the reason in one line."""


@contextmanager
def open_namespace() -> Iterator[str]:
    """Create an empty namespace, yield its name, and remove it on exit."""
    name = f"gossip{os.getpid()}-{next(_numbers)}"
    run("ip", "netns", "add", name)
    try:
        yield name
    finally:
        # The name disappears immediately; the namespace lasts until its last process exits.
        subprocess.run(["ip", "netns", "del", name], check=False)


@contextmanager
def checking_support(*tools: str) -> Iterator[None]:
    """Check for root and ``tools``, and then run a block that tries the kernel's features.

    Raises:
        NoNamespacesError: Root or a tool is missing, or a command in the block failed.
    """
    missing = [tool for tool in tools if shutil.which(tool) is None]
    if os.geteuid() != 0:
        raise NoNamespacesError("it needs root")
    if missing:
        raise NoNamespacesError(f"please install {' and '.join(missing)}")
    try:
        yield
    except (OSError, subprocess.SubprocessError) as error:
        message = getattr(error, "stderr", "") or str(error)
        line = message.strip().splitlines()[0] if message.strip() else "no error message"
        raise NoNamespacesError(f"the kernel refused: {line}") from error


def run(*command: str, text: str | None = None) -> None:
    """Run a command with ``text`` as its input, and raise if it fails."""
    assert all(command), command
    subprocess.run(command, input=text, check=True, capture_output=True, text=True, timeout=30)
