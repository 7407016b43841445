"""Child process that runs one fuzz target under atheris, started by ``tests.fuzz.run``.

Usage::

    python -m tests.fuzz.atheris_child TARGET FOLDER [options of libFuzzer]

Slow inputs are saved in ``FOLDER/slow`` and later timed again without instrumentation.
"""

import hashlib
import heapq
import sys
from pathlib import Path

import atheris

# Modules imported in this block are instrumented: the whole library, and the targets, whose
# branches are worth covering too. The library's dependencies are not instrumented.
with atheris.instrument_imports(include=["trio_gossip", "trio_gossip_transports", "tests"]):
    from tests.fuzz.steps import timed
    from tests.fuzz.targets import INPUT_BYTES_MAX, TARGETS

SLOW_MAX = 24
"""Maximum number of slow inputs to save. The slowest are kept."""


class Stopwatch:
    """A wrapper that times a target and saves the slowest inputs as files."""

    def __init__(self, name, folder):
        self._target = TARGETS[name]
        self._folder = folder
        self._slowest = []
        self._folder.mkdir(parents=True, exist_ok=True)

    def __call__(self, data):
        self._target(data)
        taken = timed.read()
        if len(self._slowest) < SLOW_MAX or taken > self._slowest[0][0]:
            self._keep(data, taken)

    def _keep(self, data, taken):
        name = hashlib.sha256(data).hexdigest()[:16]
        if any(kept == name for _, kept in self._slowest):
            return
        (self._folder / name).write_bytes(data)
        heapq.heappush(self._slowest, (taken, name))
        if len(self._slowest) > SLOW_MAX:
            _, dropped = heapq.heappop(self._slowest)
            (self._folder / dropped).unlink(missing_ok=True)


def main():
    name, folder, *options = sys.argv[1:]
    watched = Stopwatch(name, Path(folder) / "slow")
    atheris.Setup([sys.argv[0], f"-max_len={INPUT_BYTES_MAX}", *options], watched)
    atheris.Fuzz()


if __name__ == "__main__":
    main()
