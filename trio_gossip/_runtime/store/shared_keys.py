"""The store's tables of shared keys, of those that were set aside, and of their lineage."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._runtime.store.table import Table
from trio_gossip.codec._services import STATE_SERVICE
from trio_gossip.services._state.commands import StateRestore, StateStoreRead
from trio_gossip.services._state.records import STAMP_MAX
from trio_gossip.services._state.stored import decode_rows, encode_row

if TYPE_CHECKING:
    from trio_gossip._runtime.host import Host
    from trio_gossip._runtime.store.keeper import Keeper
    from trio_gossip._runtime.store.table import Row
    from trio_gossip.services._state.records import Record
    from trio_gossip.services._state.service import State

SHARED: Final = "shared"
ASIDE: Final = "aside"
LINEAGE: Final = "lineage"


def add_shared_keys(host: Host, state: State, keeper: Keeper) -> None:
    """Keep a member's shared keys in its store."""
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

    def dropped(record: Record) -> None:
        backlog.remove(SHARED, record.key, encode_row(record))
        state.lineage.changed()

    def on_read() -> None:
        with suppress(LocalProtocolError):  # the keeper calls again
            host.submit(host.engine.call_service, STATE_SERVICE, StateStoreRead())

    def trouble_changed() -> None:
        state.catch_up.is_stored = keeper.trouble is None

    keys.kept = lambda record: backlog.put(SHARED, record.key, encode_row(record))
    keys.dropped = dropped
    keeper.add(Table(SHARED, max, load, dump))
    keeper.on_read = on_read
    keeper.listeners.append(trouble_changed)
    trouble_changed()
    _add_aside(state, keeper)
    _add_lineage(state, keeper)


def _add_aside(state: State, keeper: Keeper) -> None:
    keys, aside, backlog = state.shared, state.shared.aside, keeper.backlog

    def load(rows: list[Row], _: bool) -> None:
        for record in decode_rows(rows):
            if record.is_live and keys.slots.get(("", record.key)) is None:
                aside.add(record)

    def dump() -> list[Row]:
        return [(key, encode_row(record)) for key, record in aside.records.items()]

    aside.kept = lambda record: backlog.put(ASIDE, record.key, encode_row(record))
    aside.dropped = lambda record: backlog.remove(ASIDE, record.key, encode_row(record))
    keeper.add(Table(ASIDE, max, load, dump))


def _add_lineage(state: State, keeper: Keeper) -> None:
    """Add the horizon, and the origin. That is inverted, because the file keeps the larger row."""
    keys, lineage = state.shared, state.lineage

    def load(rows: list[Row], is_running: bool) -> None:
        numbers = {key: int.from_bytes(row) for key, row in rows}
        if (origin := STAMP_MAX - numbers.get("origin", STAMP_MAX)) > 0:
            lineage.load_origin(origin)
        # The process that saved a later horizon has checked its own keys, but not this member's.
        if not is_running and (horizon := numbers.get("horizon", 0)) <= STAMP_MAX:
            keys.horizon = max(keys.horizon, horizon)

    def dump() -> list[Row]:
        rows = [("origin", (STAMP_MAX - lineage.origin).to_bytes(8))] if lineage.origin else []
        return [*rows, ("horizon", keys.horizon.to_bytes(8))]

    def changed() -> None:
        for key, row in dump():
            keeper.backlog.note(LINEAGE, key, row)

    lineage.changed = changed
    keeper.add(Table(LINEAGE, max, load, dump))
