"""Replay of fuzzer inputs without instrumentation, to measure time and memory growth.

Usage::

    python -m tests.fuzz.replay TARGET FOLDER...

The output is one JSON object. ``tests.fuzz.run`` starts this module in a separate process.
"""

import gc
import json
import sys
import tracemalloc
from pathlib import Path

from tests.fuzz.steps import timed
from tests.fuzz.targets import TARGETS

INPUTS_MAX = 2000
"""Maximum number of inputs to replay. Slow inputs come first."""

REPEATS = 30
ROUNDS = 12
LIMIT_MS = 1.0
"""Maximum time that a parser may spend on one packet or one chunk of a stream."""


def fastest_ms(target, data):
    """Return the CPU time, in milliseconds, of the longest call that an input causes.

    An input that looks slow is repeated and the minimum is used, because anything above the minimum
    is measurement noise.
    """
    best = _once_ms(target, data)
    for _ in range(REPEATS if best > LIMIT_MS / 2 else 1):
        best = min(best, _once_ms(target, data))
    return best


def _once_ms(target, data):
    timed.read()
    target(data)
    return timed.read() / 1e6


def resident_kilobytes():
    """Return the RSS of this process, or 0 on systems other than Linux."""
    path = Path("/proc/self/status")
    if not path.exists():
        return 0
    status = path.read_text()
    return int(status.partition("VmRSS:")[2].split()[0])


def play(target, inputs, rounds):
    """Run every input ``rounds`` times."""
    for _ in range(rounds):
        for data in inputs:
            target(data)


def report(name, folders):
    """Return times in milliseconds, and memory in kilobytes before and after the rounds."""
    target = TARGETS[name]
    paths = [path for folder in folders for path in sorted(folder.glob("*")) if path.is_file()]
    paths = paths[:INPUTS_MAX]
    inputs = [path.read_bytes() for path in paths]
    play(target, inputs, ROUNDS)  # warm up until the bounded caches are full
    times = sorted(
        ((fastest_ms(target, data), path.name) for data, path in zip(inputs, paths, strict=True)),
        reverse=True,
    )
    gc.collect()
    resident = resident_kilobytes()
    play(target, inputs, ROUNDS)
    gc.collect()
    grown = resident_kilobytes() - resident
    tracemalloc.start()
    play(target, inputs, 1)
    gc.collect()
    before, _ = tracemalloc.get_traced_memory()
    play(target, inputs, 3)
    gc.collect()
    after, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    slowest, slowest_name = times[0] if times else (0.0, "")
    return {
        "inputs": len(inputs),
        "slowest_ms": slowest,
        "slowest": slowest_name,
        "over": [each for taken, each in times if taken > LIMIT_MS],
        "resident_kb": resident,
        "grown_kb": grown,
        "traced_growth_bytes": after - before,
    }


if __name__ == "__main__":
    print(json.dumps(report(sys.argv[1], [Path(each) for each in sys.argv[2:]])))
