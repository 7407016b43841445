"""A caller that offers calls at fixed rates, and does not wait for one before it makes the next.

The calls take turns among several members or gRPC channels, each with a connection of its own.
Its argument is a JSON object of settings. It prints its results as one JSON object.
"""

import asyncio
import json
import logging
import sys
import time
from contextlib import AsyncExitStack
from functools import partial
from itertools import cycle

from overload.server import BIND, GRPC
from trio_gossip import GossipError, MemberFailed, open_member

LOADS = (0.5, 1, 2, 5)
"""The offered rates, as multiples of the capacity. The first is also that of the recovery."""

RECOVERY_SECONDS_MAX = 20


class Caller:
    """The calls of one run, and the times of their outcomes."""

    def __init__(self, calls, error_type, tasks):
        self._calls = cycle(calls)
        self._error_type = error_type
        self._tasks = tasks
        self.answered = 0
        self.last_failure_began = 0.0

    async def _call_once(self):
        began = time.monotonic()
        call = next(self._calls)
        try:
            await call()
        except self._error_type:
            self.last_failure_began = max(self.last_failure_began, began)
        else:
            self.answered += 1

    async def offer(self, rate, seconds):
        """Make calls for some time, and return how many a second were answered meanwhile."""
        began = time.monotonic()
        answered_before = self.answered
        for count in range(1, max(1, round(rate * seconds)) + 1):
            self._tasks.create_task(self._call_once())
            await asyncio.sleep(began + count / rate - time.monotonic())
        return (self.answered - answered_before) / (time.monotonic() - began)

    async def recover(self, rate, call_seconds):
        """Make calls until they succeed again, and return after how long the last one failed."""
        began = time.monotonic()
        # A failure shows only after the timeout, so this proves a second without one.
        quiet_seconds = call_seconds + 1
        while True:
            await self.offer(rate, 0.2)
            failing_for = max(0.0, self.last_failure_began - began)
            if failing_for >= RECOVERY_SECONDS_MAX:
                return RECOVERY_SECONDS_MAX
            if time.monotonic() > began + failing_for + quiet_seconds:
                return failing_for


async def play(calls, error_type, settings):
    capacity = settings["capacity"]
    calls = [partial(call, bytes(settings["size"]), timeout=settings["timeout"]) for call in calls]
    for call in calls:
        await call(timeout=60)  # connect
    async with asyncio.TaskGroup() as tasks:
        caller = Caller(calls, error_type, tasks)
        shares = []
        for load, seconds in zip(LOADS, settings["seconds"], strict=True):
            shares.append(await caller.offer(load * capacity, seconds) / capacity)
        recovery = await caller.recover(LOADS[0] * capacity, settings["timeout"])
    return {"shares": shares, "recovery": recovery}


async def call_member(settings):
    failures = []

    async def watch(events):
        async for event in events:
            if isinstance(event, MemberFailed):
                failures.append(event)

    seeds = [settings["address"]]
    # The third member confirms suspicions, as in any cluster of more than two.
    async with open_member("bystander", BIND, join=seeds), AsyncExitStack() as stack:
        members = [
            await stack.enter_async_context(open_member(f"caller-{number}", BIND, join=seeds))
            for number in range(settings["callers"])
        ]
        calls = [partial(member.ask, "server", "work") for member in members]
        with members[0].events() as events:
            watching = asyncio.create_task(watch(events))
            results = await play(calls, GossipError, settings)
            watching.cancel()
        print(json.dumps(results | {"failures": len(failures)}), flush=True)


async def call_grpc(settings):
    import grpc

    # Channels share one connection unless each has a pool of its own.
    options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
    async with AsyncExitStack() as stack:
        channels = [
            await stack.enter_async_context(grpc.aio.insecure_channel(settings["address"], options))
            for _ in range(settings["callers"])
        ]
        calls = [channel.unary_unary("/bench/Work") for channel in channels]
        results = await play(calls, grpc.RpcError, settings)
        print(json.dumps(results), flush=True)


def main(settings):
    logging.disable(logging.WARNING)
    run = call_grpc if settings["kind"] == GRPC else call_member
    asyncio.run(run(settings))


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
