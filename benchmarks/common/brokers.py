"""The Redis and NATS servers that the benchmarks compare against."""

from __future__ import annotations

import importlib.util
import shutil
import socket
import subprocess
import tempfile
import time

SERVERS = {
    "redis": ["redis-server", "--bind", "127.0.0.1", "--save", "", "--port"],
    "nats": ["nats-server", "--addr", "127.0.0.1", "--port"],
}
"""The command of each broker, without its port. The client package has the broker's name."""


def find_program(name):
    """Return the path of a program, or None. Debian installs nats-server in /usr/sbin."""
    return shutil.which(name) or shutil.which(name, path="/usr/sbin")


def find_missing(kind):
    """Return a description of a contender's missing dependency, or None."""
    if kind not in SERVERS:
        return None
    program, *_ = SERVERS[kind]
    if find_program(program) is None:
        return f"{program} is not installed"
    if importlib.util.find_spec(kind) is None:
        return "its client is not installed (pip install --group bench)"
    return None


def start_broker(kind, stack, *arguments):
    """Start a server on a free port, and return its process and address once it listens."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        _, port = probe.getsockname()
    program, *options = SERVERS[kind]
    server = subprocess.Popen(
        [find_program(program), *options, str(port), *arguments],
        cwd=stack.enter_context(tempfile.TemporaryDirectory()),
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    stack.callback(stack.enter_context(server).kill)
    deadline = time.monotonic() + 20
    while server.poll() is None and time.monotonic() < deadline:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return server, f"127.0.0.1:{port}"
        time.sleep(0.05)
    raise SystemExit(f"{program} did not start on port {port}")
