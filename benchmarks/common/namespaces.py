"""Network namespaces that end with the benchmark, and leave the machine's network untouched."""

from __future__ import annotations

import argparse
import itertools
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator, Mapping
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


def run_if_supported(
    parser: argparse.ArgumentParser,
    quick: Mapping[str, object],
    check: Callable[[], None],
    measure: Callable[[argparse.Namespace], None],
) -> None:
    """Add ``--quick``, and call ``measure`` with the options if ``check`` finds support."""
    parser.add_argument("--quick", action="store_true", help="run one very short round")
    if parser.parse_args().quick:
        parser.set_defaults(**quick)
    try:
        check()
    except NoNamespacesError as error:
        print(f"{parser.prog} is skipped: {error} (for network namespaces and TUN devices)")
        return
    measure(parser.parse_args())


def run(*command: str, text: str | None = None) -> None:
    """Run a command with ``text`` as its input, and raise if it fails."""
    assert all(command), command
    subprocess.run(command, input=text, check=True, capture_output=True, text=True, timeout=30)
