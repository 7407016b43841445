"""The mark of the pytest run that a process belongs to; see ``_runtime/finding/beacons.py``.

Our pytest plugin puts its process id into a variable. Tests often start a program with a clean
environment, so on Linux the plugin also binds a name that the program can find by its ancestry.
"""

from __future__ import annotations

import os
import socket
import sys
from contextlib import suppress
from pathlib import Path


def find_test_run() -> bytes:
    """Return the mark of this process's run, or nothing if it is not part of one."""
    if (mark := os.environ.get("PYTEST_GOSSIP_RUN")) is not None:
        return os.fsencode(mark)
    if sys.platform == "linux":
        with (
            suppress(OSError, ValueError),
            socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe,
        ):
            # Containers on the host's network share these names, but not their process ids.
            pid = os.getpid()
            namespace = Path("/proc/self/ns/pid").stat().st_ino
            while pid:
                if probe.connect_ex(f"\0trio-gossip test run {pid} {namespace}") == 0:
                    return b"%d" % pid
                pid = int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
    return os.fsencode(os.environ.get("PYTEST_VERSION", ""))  # without the plugin, all runs are one
