"""An asyncio worker, which ``bench_rate_limit.py`` controls with JSON lines."""

from __future__ import annotations

import asyncio
import os
import runpy
import sys
import time
from functools import partial
from pathlib import Path

from everyday import process as everyday_process

WINDOW_SECONDS = 600
"""Longer than a run, so that no window ends."""

COUNT_SCRIPT = """
local used = redis.call("INCR", KEYS[1])
if used == 1 then redis.call("EXPIRE", KEYS[1], ARGV[1]) end
return used
"""


class Checks:
    """The command that is the same for both contenders."""

    async def check(self, start, sends):
        """Check each (offset, client) of ``sends``, and return the durations of those allowed."""
        durations = []
        for offset, client in sends:
            await asyncio.sleep(start + offset - time.monotonic())
            began = time.monotonic()
            if await self._is_allowed(client):
                durations.append(time.monotonic() - began)
        return durations


class Ours(Checks, everyday_process.Ours):
    """The manual's recipe, from the checkout that is measured."""

    def _settings(self):
        return {"tags": {"role": "worker"}}

    async def prepare(self, names, topics):
        await super().prepare(names, topics)
        recipes = runpy.run_path(Path(checkout, "docs", "examples", "recipes.py"))
        recipes["serve_rate_limit"](self._cluster, limit, WINDOW_SECONDS)
        self._is_allowed = partial(recipes["is_allowed"], self._cluster)
        await self._cluster.wait_ready()


class Redis(Checks, everyday_process.Redis):
    async def prepare(self, names, topics):
        self._count = self._client.register_script(COUNT_SCRIPT)

    async def _is_allowed(self, client):
        return await self._count([client], [WINDOW_SECONDS]) <= limit


if __name__ == "__main__":
    kind, checkout = sys.argv[1:]
    limit = int(os.environ["BENCH_LIMIT"])
    asyncio.run(everyday_process.main({"redis": Redis, "ours": Ours}[kind], checkout))
