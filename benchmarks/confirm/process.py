"""A worker on trio, asyncio or threads, which ``bench_confirm.py`` controls with JSON lines."""

from __future__ import annotations

import asyncio
import cProfile
import itertools
import json
import os
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import trio
from everyday.process import main, main_on_trio

KEYS = 1000
"""Number of keys, which the writes replace in turn."""

TTL = 3600
TIMEOUT_SECONDS = 30

SETTINGS = json.loads(os.environ["BENCH_SETTINGS"])
"""The kind of program, the folder of the stores if there are any, and the hosts of a quorum."""

PROGRAM = SETTINGS["program"]


class Writer:
    """The commands that are the same for both contenders."""

    def __init__(self, stack):
        self._stack = stack
        self._numbers = itertools.count()
        self._profile = cProfile.Profile()

    async def write(self, kind, callers, seconds):
        """Let each caller confirm one write after another, and return the round's figures."""
        durations = []

        def turns():
            while (began := time.perf_counter()) < start + seconds:
                number = next(self._numbers)
                yield f"key/{number % KEYS:04}", b"%0100d" % number
                durations.append(time.perf_counter() - began)

        async def call(write):
            for key, value in turns():
                await write(key, value)

        def call_blocking(write):
            for key, value in turns():
                write(key, value)

        writes = [await self._open_caller(kind, caller) for caller in range(callers)]
        start = time.perf_counter()
        if PROGRAM == "trio":
            async with trio.open_nursery() as nursery:
                for write in writes:
                    nursery.start_soon(call, write)
        elif PROGRAM == "asyncio":
            await asyncio.gather(*map(call, writes))
        else:
            with ThreadPoolExecutor(callers) as pool:
                list(pool.map(call_blocking, writes))
        elapsed = time.perf_counter() - start
        return {
            "writes": len(durations),
            "seconds": elapsed,
            "median": statistics.median(durations),
        }

    async def start_profile(self):
        self._profile.enable()

    async def save_profile(self, path):
        self._profile.dump_stats(path)


class Ours(Writer):
    async def open(self, name, address):
        self._cluster = await self._start(**self._list_arguments(name, address))
        self._maps = {
            "shared": self._cluster.shared,
            "expiring": self._cluster.expiring("bench", ttl=TTL),
        }
        return str(self._cluster.local.address)

    def _list_arguments(self, name, address):
        stores = SETTINGS["stores"]
        arguments = {
            "name": name,
            "bind": "127.0.0.1:0",
            "join": [address] if address else [],
            "store": Path(stores, name) if stores else None,
        }
        if hosts := SETTINGS["quorum"]:
            host = hosts[int(name.rpartition("-")[2])]
            # The members start one by one, so the first must not wait for its quorum.
            arguments |= {"bind": f"{host}:0", "quorum": hosts, "start_timeout": 0.1}
        return arguments

    async def _start(self, **arguments):
        from trio_gossip import open_member

        return await self._stack.enter_async_context(open_member(**arguments))

    async def prepare(self, names, topics):
        for name in names:
            await self._cluster.wait_member(name)
        await self._cluster.wait_ready()

    async def _open_caller(self, kind, _):
        return partial(self._write, self._maps[kind])

    async def _write(self, keys, key, value):
        keys.set(key, value)
        await self._cluster.confirm()


class OursInThreads(Ours):
    async def _start(self, **arguments):
        from trio_gossip import start_member

        starting = partial(start_member, **arguments)
        return self._stack.enter_context(await trio.to_thread.run_sync(starting))

    async def prepare(self, names, topics):
        for name in names:
            await trio.to_thread.run_sync(self._cluster.wait_member, name)
        await trio.to_thread.run_sync(self._cluster.wait_ready)

    def _write(self, keys, key, value):
        keys.set(key, value)
        self._cluster.confirm()


class Redis(Writer):
    """A client on trio without a library, which sends ``SET`` and ``WAIT`` in one packet."""

    async def open(self, name, address):
        host, _, port = address.partition(":")
        self._connect = partial(trio.open_tcp_stream, host, int(port))
        self._streams = {}

    async def prepare(self, names, topics):
        """Do nothing: the replicas start later."""

    async def wait_replicas(self, count):
        self._replicas = count
        write = await self._open_caller("shared", 0)
        with trio.fail_after(TIMEOUT_SECONDS):
            await write("ready", b"true")

    async def _open_caller(self, kind, caller):
        # WAIT blocks its connection, so each caller needs its own.
        if caller not in self._streams:
            self._streams[caller] = await self._connect()
        expiry = b" EX %d" % TTL if kind == "expiring" else b""
        return partial(self._write, self._streams[caller], expiry)

    async def _write(self, stream, expiry, key, value):
        commands = b"SET %b %b%b\r\nWAIT %d 0\r\n" % (key.encode(), value, expiry, self._replicas)
        await stream.send_all(commands)
        response = b""
        while response.count(b"\n") < 2:
            data = await stream.receive_some()
            if not data:
                raise ConnectionError("Redis has closed the connection")
            response += data
        if response != b"+OK\r\n:%d\r\n" % self._replicas:
            raise AssertionError(f"Redis has not confirmed the write: {response!r}")


class RedisOnAsyncio(Writer):
    """redis-py, which sends ``SET`` and ``WAIT`` in one pipeline, on a pool of connections."""

    async def open(self, name, address):
        import redis.asyncio

        self._client = redis.asyncio.from_url(f"redis://{address}")

    async def prepare(self, names, topics):
        """Do nothing: the replicas start later."""

    async def wait_replicas(self, count):
        self._replicas = count
        await self._write(None, "ready", b"true")

    async def _open_caller(self, kind, _):
        return partial(self._write, TTL if kind == "expiring" else None)

    def _execute(self, ttl, key, value):
        pipeline = self._client.pipeline(transaction=False)
        pipeline.set(key, value, ex=ttl).wait(self._replicas, 1000 * TIMEOUT_SECONDS)
        return pipeline.execute()

    def _check(self, responses):
        if responses != [True, self._replicas]:
            raise AssertionError(f"Redis has not confirmed the write: {responses!r}")

    async def _write(self, ttl, key, value):
        self._check(await self._execute(ttl, key, value))


class RedisInThreads(RedisOnAsyncio):
    async def open(self, name, address):
        import redis

        self._client = redis.from_url(f"redis://{address}")

    async def wait_replicas(self, count):
        self._replicas = count
        self._write(None, "ready", b"true")

    def _write(self, ttl, key, value):
        self._check(self._execute(ttl, key, value))


CONTENDERS = {
    "trio": {"ours": Ours, "redis": Redis},
    "asyncio": {"ours": Ours, "redis": RedisOnAsyncio},
    "threads": {"ours": OursInThreads, "redis": RedisInThreads},
}

if __name__ == "__main__":
    kind, checkout = sys.argv[1:]
    if PROGRAM == "asyncio":
        asyncio.run(main(CONTENDERS[PROGRAM][kind], checkout))
    else:
        main_on_trio(CONTENDERS[PROGRAM][kind], checkout)
