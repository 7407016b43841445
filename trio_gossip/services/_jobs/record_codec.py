"""The encoding of a job's record, in messages and in the store.

``docs/internals/wire_services.md`` specifies it: a header, and then the parts that the header's
flags name.
"""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import Final

from trio_gossip.codec import DecodeError
from trio_gossip.services._jobs.record import (
    ERROR_BYTES_MAX,
    TEXT_BYTES_MAX,
    TIME_MAX,
    TOKEN_MAX,
    JobRecord,
    Mark,
    PeriodStage,
    Result,
    RunOutcome,
    Start,
    printable,
)

RECORD_PREFIX: Final = b"\xff"
"""The first byte of an encoded record. No job's name starts with it, since it is not UTF-8."""

_HEAD: Final = struct.Struct("!cBQQQ")
_SCHEDULE: Final = struct.Struct("!QQQQQBQ?BQQI")
_RESULT: Final = struct.Struct("!QQBIB")
_DETAILS: Final = struct.Struct("!QQQQQBB")

# The flags of the header.
_IS_DONE: Final = 1
_HAS_SCHEDULE: Final = 2
_HAS_RESULT: Final = 4
_HAS_DETAILS: Final = 8


@lru_cache(maxsize=4096)
def encode_record(record: JobRecord) -> bytes:
    """Encode a record, without the parts that it does not use."""
    result = record.result
    flags = _IS_DONE if record.is_done else 0
    parts = list[bytes]()
    if record.mark.serial:
        flags |= _HAS_SCHEDULE
        *mark_numbers, _text = record.mark  # the text is one of the details
        parts.append(_SCHEDULE.pack(record.epoch, record.resume, record.counted, *mark_numbers))
    if result.serial:
        flags |= _HAS_RESULT
        error = result.error.encode()
        parts.append(
            _RESULT.pack(
                result.serial, result.duration, result.outcome, result.failures, len(error)
            )
        )
        parts.append(error)
    numbers = *record.success, result.since, record.given_up, record.forgotten
    message = result.message.encode()
    text = record.mark.text.encode()
    if any(numbers) or message or text:
        flags |= _HAS_DETAILS
        parts += [_DETAILS.pack(*numbers, len(message), len(text)), message, text]
    head = _HEAD.pack(RECORD_PREFIX, flags, record.token, record.start.serial, record.start.at)
    return b"".join((head, *parts))


@lru_cache(maxsize=4096)
def decode_record_untrusted(data: bytes) -> JobRecord:
    """Decode a record. Unknown flags and further bytes are ignored.

    A schedule or a result with the serial 0 is ignored too, since encoding would leave it out.

    Raises:
        DecodeError: The record is malformed.
    """
    try:
        prefix, flags, token, start_serial, start_at = _HEAD.unpack_from(data)
        record = JobRecord(token, bool(flags & _IS_DONE), Start(start_serial, start_at))
        at = _HEAD.size
        if flags & _HAS_SCHEDULE:
            epoch, resume, counted, period, serial, stage, *rest = _SCHEDULE.unpack_from(data, at)
            at += _SCHEDULE.size
            mark = Mark(period, serial, PeriodStage(stage), *rest)
            if serial:
                record = record._replace(epoch=epoch, resume=resume, counted=counted, mark=mark)
        if flags & _HAS_RESULT:
            serial, duration, outcome, failures, error_size = _RESULT.unpack_from(data, at)
            at += _RESULT.size
            error = printable(data[at : at + min(error_size, ERROR_BYTES_MAX)])
            at += error_size
            if serial:
                result = Result(serial, duration, RunOutcome(outcome), failures, error)
                record = record._replace(result=result)
        if flags & _HAS_DETAILS:
            record = _with_details(record, data[at:])
    except (struct.error, ValueError):  # too short, or an unknown stage or outcome
        raise DecodeError("field") from None
    # Later serials and times are computed from these, and must still fit their fields.
    if prefix != RECORD_PREFIX or record.newest > TOKEN_MAX or _latest_time(record) > TIME_MAX:
        raise DecodeError("field")
    return record


def _latest_time(record: JobRecord) -> int:
    return max(
        record.position,
        record.resume,
        record.start.at,
        record.mark.at,
        record.mark.due,
        record.success.at,
        record.result.since,
    )


def _with_details(record: JobRecord, data: bytes) -> JobRecord:
    """Return a record with the details that are encoded at the start of ``data``.

    Raises:
        ValueError: A text is too long, or is cut off.
    """
    serial, at, since, given_up, forgotten, message_size, text_size = _DETAILS.unpack_from(data)
    message_end = _DETAILS.size + message_size
    text_end = message_end + text_size
    if max(message_size, text_size) > TEXT_BYTES_MAX or len(data) < text_end:
        raise ValueError
    # Each text belongs to its part, and is dropped if the record lacks that part.
    result = record.result
    if result.serial:
        result = result._replace(since=since, message=printable(data[_DETAILS.size : message_end]))
    mark = record.mark
    if mark.serial:
        mark = mark._replace(text=printable(data[message_end:text_end]))
    success = Start(serial, at)
    if success <= record.last_success:  # as in a merge, the result says it already
        success = record.success
    return record._replace(
        result=result, mark=mark, success=success, given_up=given_up, forgotten=forgotten
    )
