"""The CPU time to write and read a small model as a declared value, beside pydantic by hand."""

from __future__ import annotations

import logging
import time
from functools import partial

import pydantic
import trio

from calls.ratios import alternate, print_comparison
from trio_gossip import SharedValue, open_member

BOUND = 1.5


class Item(pydantic.BaseModel):
    id: int
    title: str
    tags: list[str] = []
    price: float | None = None


async def measure_models(rounds, seconds):
    """Return the CPU time (us) to write and read a model as a declared value, and by hand."""
    item = Item(id=1, title="x" * 60)
    key = SharedValue("declared", Item)
    adapter = pydantic.TypeAdapter(Item)

    def declared():
        values.set(key, item)
        return values.get(key)

    def by_hand():
        values.set("by hand", adapter.dump_json(item))
        return adapter.validate_json(values.get("by hand"))

    def cost(round_trip):
        if round_trip() != item:
            raise AssertionError("the value that is read differs from the one written")
        # A fixed count, since reading the CPU clock in the loop would be part of the result.
        count = max(round(2000 * seconds), 1)
        began = time.thread_time()
        for _ in range(count):
            round_trip()
        return 1e6 * (time.thread_time() - began) / count

    # Nobody needs these keys, so the warning that they end with the member is only noise.
    logging.disable(logging.WARNING)
    async with open_member("lone", "127.0.0.1:0") as cluster:
        values = cluster.expiring("values", ttl=60)
        return alternate(partial(cost, declared), partial(cost, by_hand), rounds)


def print_models(rounds, seconds):
    figures = trio.run(measure_models, rounds, seconds)
    print_comparison("cpu: a small model / pydantic by hand", "cpu", BOUND, *figures)
