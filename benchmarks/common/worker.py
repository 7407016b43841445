"""The command loop of a child process on trio, which reads JSON lines from standard input.

When a command ``{"do": NAME, ...}`` completes, the process writes the line
``{"done": NAME, "at": START_TIME, ...}``. Times come from ``time.monotonic()``, which all processes
of a host share.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Awaitable, Callable
from typing import Any

import trio

from common import harness  # noqa: F401  # makes the project importable


async def serve(make_worker: Callable[[trio.Nursery], object]) -> None:
    """Call the worker's method for each command, until standard input closes."""
    async with trio.open_nursery() as nursery:
        worker = make_worker(nursery)
        rest = b""
        async with trio.lowlevel.FdStream(os.dup(0)) as commands:
            async for data in commands:
                *lines, rest = (rest + data).split(b"\n")
                for line in lines:
                    values = json.loads(line)
                    name = values.pop("do")
                    do: Callable[..., Awaitable[dict[str, Any]]] = getattr(worker, name)
                    answer = {"done": name, "at": time.monotonic(), **await do(**values)}
                    print(json.dumps(answer), flush=True)
        nursery.cancel_scope.cancel()
