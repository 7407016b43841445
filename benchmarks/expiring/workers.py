"""The script's side of the worker processes in ``expiring/process.py``."""

from __future__ import annotations

import os
import random
import time
from functools import partial
from pathlib import Path

from common import harness
from common.contenders import Contender


class Workers(Contender):
    """The workers of one library, with commands for keys."""

    MODULE = "expiring.process"

    def request_all(self, do):
        return self._request_each(do, [{}] * len(self._workers))

    def play(self, do, prefix, options, seed, **values):
        """Spread a round's writes of distinct keys over the workers, and return their results."""
        seconds = options.writes / options.rate
        rng = random.Random(seed)
        sends = [[] for _ in self._workers]
        for number in range(options.writes):
            rng.choice(sends).append((rng.uniform(0, seconds), f"{prefix}{seed}/{number}"))
        values["start"] = time.monotonic() + 0.05
        return self._request_each(do, [{"sends": sorted(each), **values} for each in sends])

    def fill(self, keys):
        """Write ``keys`` keys, and return the bytes by which each process has grown for each."""

        def pages():
            return [int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in self._pids]

        before = pages()
        count = len(self._workers)
        parts = [{"first": keys * n // count, "end": keys * (n + 1) // count} for n in range(count)]
        began = self.cpu_seconds()
        self._request_each("fill", parts)
        harness.print_note(f"wrote {keys:,} keys in {self.cpu_seconds() - began:.1f} s of CPU time")
        size = os.sysconf("SC_PAGE_SIZE")
        return [size * (new - old) / keys for old, new in zip(before, pages(), strict=True)]

    def add_worker(self, name, keys):
        """Start one more worker, and return the seconds and CPU seconds until it is ready."""
        worker = self._children.start(name, self._command)
        request = partial(self._children.request, worker)
        request("load")
        began = time.monotonic()
        spent = worker.cpu_seconds()
        request("open", name=name, address=self._address)
        request("prepare", names=[name], topics=[])
        times = time.monotonic() - began, worker.cpu_seconds() - spent
        if (held := request("count")["result"]) != keys:
            raise SystemExit(f"{name} was ready with {held} of {keys} keys")
        return times
