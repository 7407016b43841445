"""A fake database for trio and asyncio. No fault of the network affects it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import Any

import anyio
import attrs

LATENCY_SECONDS = 0.001
"""Time from a client to the database, and again for the way back."""
WATCH_SECONDS = 60


@attrs.define
class _Watch:
    statement: str
    executed: anyio.Event = attrs.field(factory=anyio.Event)
    client: str = ""


class Database:
    """Tables that map keys to values. Tests read ``tables``, and programs use a connection."""

    def __init__(self, note: Callable[[str], None]) -> None:
        self.tables: defaultdict[str, dict[Any, Any]] = defaultdict(dict)
        self._note = note
        self._watches: list[_Watch] = []

    def connect(self, client: str) -> Connection:
        """Return a connection for the process with this name."""
        return Connection(self, client)

    async def next_client(self, statement: str) -> str:
        """Wait for a statement such as "insert orders", and return who sent it.

        This is for witnesses. An injector that is measured must not use it.
        """
        watch = _Watch(statement)
        self._watches.append(watch)
        try:
            with anyio.fail_after(WATCH_SECONDS):
                await watch.executed.wait()
        finally:
            self._watches.remove(watch)
        return watch.client

    def record(self, client: str, statement: str, key: object) -> None:
        """Write a statement into the story, and wake the witnesses that wait for it."""
        self._note(statement if key is None else f"{statement} {key}")
        for watch in self._watches:
            if watch.statement == statement and not watch.executed.is_set():
                watch.client = client
                watch.executed.set()


class Connection:
    """One process's connection. Each statement is atomic, and takes a round trip."""

    def __init__(self, database: Database, client: str) -> None:
        self._database = database
        self._client = client
        self._is_closed = False

    def close(self) -> None:
        """Make further statements raise ConnectionError."""
        self._is_closed = True

    async def select(self, table: str, key: object) -> Any:
        """Return the value of a row, or None."""
        return await self._execute("select", table, key, lambda rows: rows.get(key))

    async def select_all(self, table: str) -> dict[Any, Any]:
        """Return a copy of a table."""
        return await self._execute("select", table, None, dict)

    async def insert(self, table: str, key: object, value: object) -> None:
        """Add a row, unless its key exists."""
        await self._execute("insert", table, key, lambda rows: rows.setdefault(key, value))

    async def update(self, table: str, key: object, value: object) -> None:
        """Add or replace a row."""
        await self._execute("update", table, key, lambda rows: rows.update({key: value}))

    async def delete(self, table: str, key: object) -> None:
        """Remove a row, if it exists."""
        await self._execute("delete", table, key, lambda rows: rows.pop(key, None))

    async def _execute(
        self, verb: str, table: str, key: object, apply: Callable[[dict[Any, Any]], Any]
    ) -> Any:
        if self._is_closed:
            raise ConnectionError("the connection to the database is closed")
        await anyio.sleep(LATENCY_SECONDS)
        result = apply(self._database.tables[table])
        self._database.record(self._client, f"{verb} {table}", key)
        await anyio.sleep(LATENCY_SECONDS)
        return result
