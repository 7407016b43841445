"""The two processes of one contender, and the measurement of their time."""

from __future__ import annotations

import importlib.util
import json
import os
import subprocess
import time
from typing import NamedTuple

from common.harness import ROOT
from common.processes import module_command

SMALL = 100
"""Bytes of a request, unless a row has another size."""

CONCURRENCY = 64
LARGE = 100_000
"""Bytes above which fewer calls run at once, since 64 would exceed a server's memory budget."""
LARGE_CONCURRENCY = 8

OURS = [loop + variant for loop in ("trio", "asyncio", "threads") for variant in ("", "+plain")]
PEERS = {
    "grpc.aio": ["grpc"],
    "grpc.aio+tls": ["grpc", "trustme"],
    "grpc.sync": ["grpc"],
    "grpc.sync+tls": ["grpc", "trustme"],
    "zeromq": ["zmq"],
}
"""The other contenders, and the modules that each needs."""


class Row(NamedTuple):
    """A contender, and the way in which it calls."""

    kind: str
    method: str
    size: int = SMALL

    @property
    def concurrency(self):
        """Return the number of callers with which the rate is measured."""
        return LARGE_CONCURRENCY if self.size > LARGE else CONCURRENCY

    def __str__(self):
        label = f"{self.kind} {self.method}"
        return label if self.size == SMALL else f"{label} {self.size / 1000:,g} kB"


class Timing(NamedTuple):
    latency: float
    """The median, in microseconds."""
    rate: float
    """Calls per second."""
    cpu: float
    """Microseconds of both processes for one call."""


def installed(kinds):
    """Return the contenders that can run, and name the others."""
    found = []
    for kind in kinds:
        if all(importlib.util.find_spec(module) for module in PEERS.get(kind, [])):
            found.append(kind)
        else:
            print(f"{kind} is not installed, and is left out: pip install --group bench")
    return found


class Pair:
    """A server and its caller, which end with ``stack``.

    Args:
        checkout: The source tree from which the processes import trio-gossip.
        wrapper: The start of a command that runs each process.
        settings: Settings of the members.
        switch_interval: The argument of ``sys.setswitchinterval``, if not Python's default.
    """

    def __init__(
        self, kind, stack, *, checkout=ROOT, wrapper=(), settings=None, switch_interval=None
    ):
        path = os.pathsep.join(map(str, [ROOT / "benchmarks", checkout, checkout / "transports"]))
        self._stack = stack
        self._wrapper = wrapper
        # A fixed seed gives dictionaries the same collisions in every run.
        self._environment = os.environ | {"PYTHONPATH": path, "PYTHONHASHSEED": "0"}
        self._arguments = {
            "kind": kind,
            "settings": settings or {},
            "switch_interval": switch_interval,
        }
        self.server = self._start(address=None)
        self.caller = self._start(address=_read_reply(self.server))
        _read_reply(self.caller)

    def _start(self, address):
        arguments = json.dumps(self._arguments | {"address": address})
        process = subprocess.Popen(
            [*self._wrapper, *module_command("calls.process", arguments)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=self._environment,
            text=True,
        )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process

    def _cpu_seconds(self):
        """Read the CPU clocks of both processes, whose ids Linux derives from the process ids."""
        return sum(time.clock_gettime((~each.pid << 3) | 2) for each in (self.server, self.caller))

    def call(self, row, callers, **limit):
        """Make calls for ``seconds``, or ``turns`` for each caller.

        Returns:
            The number of calls, the seconds that they took, and their median latency.
        """
        command = {"method": row.method, "size": row.size, "callers": callers, **limit}
        print(json.dumps(command), file=self.caller.stdin, flush=True)
        return _read_reply(self.caller)

    def measure(self, row, callers, seconds):
        before = self._cpu_seconds()
        count, took, median = self.call(row, callers, seconds=seconds)
        return Timing(1e6 * median, count / took, 1e6 * (self._cpu_seconds() - before) / count)


def _read_reply(process):
    line = process.stdout.readline()
    if not line:
        raise SystemExit("a benchmark process exited early; see its error above")
    return json.loads(line)
