"""A worker on trio, which ``bench_confirm.py`` controls with JSON lines."""

from __future__ import annotations

import cProfile
import itertools
import os
import statistics
import sys
import time
from functools import partial
from pathlib import Path

import trio
from everyday.process import main_on_trio

KEYS = 1000
"""Number of keys, which the writes replace in turn."""

TTL = 3600
TIMEOUT_SECONDS = 30


class Writer:
    """The commands that are the same for both contenders."""

    def __init__(self, stack):
        self._stack = stack
        self._numbers = itertools.count()
        self._profile = cProfile.Profile()

    async def write(self, kind, callers, seconds):
        """Let each caller confirm one write after another, and return the round's figures."""
        durations = []

        async def call(write):
            while (began := time.perf_counter()) < start + seconds:
                number = next(self._numbers)
                await write(f"key/{number % KEYS:04}", b"%0100d" % number)
                durations.append(time.perf_counter() - began)

        writes = [await self._open_caller(kind, caller) for caller in range(callers)]
        start = time.perf_counter()
        async with trio.open_nursery() as nursery:
            for write in writes:
                nursery.start_soon(call, write)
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
        from trio_gossip import open_member

        stores = os.environ["BENCH_STORES"]
        opening = open_member(
            name,
            "127.0.0.1:0",
            join=[address] if address else [],
            store=Path(stores, name) if stores else None,
        )
        self._cluster = await self._stack.enter_async_context(opening)
        self._maps = {
            "shared": self._cluster.shared,
            "expiring": self._cluster.expiring("bench", ttl=TTL),
        }
        return str(self._cluster.local.address)

    async def prepare(self, names, topics):
        for name in names:
            await self._cluster.wait_member(name)
        await self._cluster.wait_ready()

    async def _open_caller(self, kind, _):
        return partial(self._write, self._maps[kind])

    async def _write(self, keys, key, value):
        keys.set(key, value)
        await self._cluster.confirm()


class Redis(Writer):
    """A client without a library, which sends ``SET`` and ``WAIT`` in one packet."""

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


if __name__ == "__main__":
    kind, checkout = sys.argv[1:]
    main_on_trio({"redis": Redis, "ours": Ours}[kind], checkout)
