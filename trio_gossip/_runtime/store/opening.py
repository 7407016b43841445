"""Opening a member's store, with the tables that it has."""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final

from trio_gossip._model.errors import ConfigError, LocalProtocolError
from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.store.job_records import add_job_records
from trio_gossip._runtime.store.keeper import Keeper
from trio_gossip._runtime.store.location import DeniedError, Location, UnusableError
from trio_gossip._runtime.store.table import Table
from trio_gossip.codec._services import STATE_SERVICE
from trio_gossip.services._state.commands import StateRestore, StateStoreRead
from trio_gossip.services._state.stored import decode_rows, encode_row

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator
    from os import PathLike

    from trio_gossip._model.config.settings import Config
    from trio_gossip._runtime.drain import Draining
    from trio_gossip._runtime.host import Host
    from trio_gossip._runtime.jobs.runners import Runners
    from trio_gossip._runtime.readiness import Readiness
    from trio_gossip._runtime.store.table import Row
    from trio_gossip.services._state.service import State

SHARED: Final = "shared"


@asynccontextmanager
async def open_store(
    host: Host,
    path: str | PathLike[str],
    *,
    readiness: Readiness,
    state: State,
    jobs: Runners,
    draining: Draining,
) -> AsyncGenerator[Keeper]:
    """Load a store into a member that has not started, and save the last changes after the block.

    Raises:
        ConfigError: The member cannot have a store, or the file is no store for it.
    """
    _check_wire(host.config)
    keeper = Keeper(host, readiness, path if isinstance(path, Location) else Location(path))
    _add_shared_keys(host, state, keeper)
    add_job_records(host, jobs, keeper)
    draining.add_output("unsaved changes", keeper.count, keeper.flush)
    try:
        if not await keeper.load():
            state.catch_up.unread = host.config.name
        yield keeper
    finally:
        await keeper.close()


def check_store(path: str, config: Config) -> None:
    """Read a store without changing it. Raise ConfigError if no member could start with it."""
    _check_wire(config)
    file = StoreFile(Location(path), config.cluster, {})
    try:
        while not file.is_checked:
            file.read()
    except (UnusableError, DeniedError) as error:
        raise ConfigError(f"store {path}: {error}") from None
    except Exception:  # noqa: S110 - a member would start, and report this
        pass


def _check_wire(config: Config) -> None:
    if config.wire != "native":
        raise ConfigError(f"store keeps shared state, which wire={config.wire!r} does not have")


def _add_shared_keys(host: Host, state: State, keeper: Keeper) -> None:
    keys, backlog = state.shared, keeper.backlog

    def load(rows: list[Row], is_running: bool) -> None:
        records = decode_rows(rows)
        if len(records) < len(rows):
            host.bump("state_malformed", len(rows) - len(records))
        if is_running:
            with suppress(LocalProtocolError):  # too many commands are in progress
                host.submit(host.engine.call_service, STATE_SERVICE, StateRestore(records))
                return
        state.restore(records)

    def dump() -> list[Row]:
        return [(key, encode_row(held.record)) for (_, key), held in keys.slots.held.items()]

    def on_read() -> None:
        with suppress(LocalProtocolError):  # the keeper calls again
            host.submit(host.engine.call_service, STATE_SERVICE, StateStoreRead())

    def trouble_changed() -> None:
        state.catch_up.is_stored = keeper.trouble is None

    keys.kept = lambda record: backlog.put(SHARED, record.key, encode_row(record))
    keys.dropped = lambda record: backlog.remove(SHARED, record.key, encode_row(record))
    keeper.add(Table(SHARED, max, load, dump))
    keeper.on_read = on_read
    keeper.listeners.append(trouble_changed)
    trouble_changed()
