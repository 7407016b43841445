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
        """Queue a changed record. If it is a success, the member must have the job's writes."""
        put = self._backlog.put_success if record.is_done else self._backlog.put
        put(JOBS, name.hex(), encode_record(record))

    def drop(self, name: bytes, record: JobRecord) -> None:
        """Queue the removal of a dropped record."""
        self._backlog.remove(JOBS, name.hex(), encode_record(record))


class JobLoader:
    """The table that loads a file into a member's job records."""

    def __init__(
        self,
        host: DriverHost,
        keeper: Keeper,
        *,
        records: Archive,
        service: Jobs,
        fetch: OnceFetch,
        wake: Callable[[], None],
    ) -> None:
        self._host = host
        self._keeper = keeper
        self._stored = JobRecords(keeper)
        self._records = records
        self._service = service
        self._fetch = fetch
        self._wake_jobs = wake
        self._late: dict[bytes, JobRecord] = {}
        """The successes of a file whose shared keys are merged only when it is judged."""
        self.table = Table(JOBS, _merge_rows, self._load, self._dump, self._late.clear, self._judge)

    def _load(self, rows: list[Row], is_running: bool) -> None:
        for key, row in rows:
            try:
                name, record = _decode_row(key, row)
            except (ValueError, DecodeError):
                self._host.bump("job_malformed")
                continue
            if record.is_done and self._keeper.is_file_late:
                self._late[name] = record
            else:
                self._restore(name, record)
        if is_running:
            self._wake()

    def _judge(self) -> bool:
        while self._late:
            self._restore(*self._late.popitem())
        self._wake()
        return True

    def _restore(self, name: bytes, record: JobRecord) -> None:
        held = self._records[name]
        if merge(held, record) != held:
            self._service.restore(name, record)

    def _wake(self) -> None:
        if self._records.held:
            self._wake_jobs()

    def _dump(self) -> list[Row]:
        for name, record in self._records.held.items():
            if name not in self._fetch.unfetched:
                self._stored.keep(name, record)
        return []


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
