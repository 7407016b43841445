"""A grammar that turns fuzzer bytes into steps, so simple that every mutation is valid.

An input is ``step, step, ...`` and a step is ``op 1 | length 2, big-endian | chunk``. A length that
runs past the end selects all remaining bytes, so no input is malformed.
"""

import time
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
R = TypeVar("R")

STEPS_MAX = 48
"""Maximum number of steps per input. The rest is ignored, which bounds an input's run time."""


def read_steps(data):
    """Yield the steps of an input, each an op from 0 to 255 and a chunk of bytes."""
    at = 0
    for _ in range(STEPS_MAX):
        if at >= len(data):
            return
        size = int.from_bytes(data[at + 1 : at + 3], "big")
        yield data[at], data[at + 3 : at + 3 + size]
        at += 3 + size


def step(op, chunk=b""):
    """Encode one step, for handwritten inputs."""
    return bytes((op,)) + len(chunk).to_bytes(2, "big") + chunk


class Entropy:
    """A deterministic source of pseudorandom bytes, which keeps inputs reproducible."""

    def __init__(self, mark):
        self._mark = mark
        self._count = 0

    def __call__(self, size):
        self._count += 1
        return (self._mark << 24 | self._count).to_bytes(8, "big").rjust(size, b"\xee")[-size:]


class Meter:
    """A timer for the longest single parser call, since the limit is per packet, not per input."""

    def __init__(self):
        self.longest_ns = 0

    def __call__(self, call, *args, **kwargs):
        began = time.process_time_ns()
        try:
            return call(*args, **kwargs)
        finally:
            self.longest_ns = max(self.longest_ns, time.process_time_ns() - began)

    def read(self):
        """Return the longest call since the last reading, in nanoseconds of CPU time."""
        longest, self.longest_ns = self.longest_ns, 0
        return longest


timed = Meter()
"""The meter through which all targets call the code under test."""
