"""The store's table of job records. A row's key is the job's name in hexadecimal."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._runtime.store.table import Table
from trio_gossip.codec import DecodeError
from trio_gossip.services._jobs.record import merge
from trio_gossip.services._jobs.record_codec import decode_record_untrusted, encode_record
from trio_gossip.services._jobs.wire import JOB_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.jobs.once_writes import OnceFetch
    from trio_gossip._runtime.store.keeper import Keeper
    from trio_gossip._runtime.store.table import Row
    from trio_gossip.services._jobs.archive import Archive
    from trio_gossip.services._jobs.record import JobRecord
    from trio_gossip.services._jobs.service import Jobs

JOBS: Final = "jobs"


class JobRecords:
    """The part of the store that keeps a member's job records."""

    def __init__(self, keeper: Keeper) -> None:
        self._backlog = keeper.backlog
        self.save = keeper.save

    def keep(self, name: bytes, record: JobRecord) -> None:
        """Queue a changed record."""
        self._backlog.put(JOBS, name.hex(), encode_record(record))

    def drop(self, name: bytes, record: JobRecord) -> None:
        """Queue the removal of a dropped record."""
        self._backlog.remove(JOBS, name.hex(), encode_record(record))


def job_table(
    host: DriverHost, records: Archive, service: Jobs, fetch: OnceFetch, wake: Callable[[], None]
) -> Table:
    """Return the table that loads the file into a member's job records."""

    def load(rows: list[Row], is_running: bool) -> None:
        for key, row in rows:
            try:
                name, record = _decode_row(key, row)
            except (ValueError, DecodeError):
                host.bump("job_malformed")
                continue
            adds_something = merge(records[name], record) != records[name]
            if adds_something:
                service.restore(name, record)
        if is_running and records.held:
            wake()

    def dump() -> list[Row]:
        names = [name for name in records.held if name not in fetch.unfetched]
        return [(name.hex(), encode_record(records[name])) for name in names]

    return Table(JOBS, _merge_rows, load, dump)


def _decode_row(key: str, row: bytes) -> tuple[bytes, JobRecord]:
    name = bytes.fromhex(key)
    if len(name) > JOB_BYTES_MAX:  # peers would drop every message that contains it
        raise DecodeError("field")
    return name, decode_record_untrusted(row)


def _merge_rows(saved: bytes, new: bytes) -> bytes:
    try:
        return encode_record(merge(decode_record_untrusted(saved), decode_record_untrusted(new)))
    except DecodeError:
        return new
