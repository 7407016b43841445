"""A job's record: its history, which every member keeps, and the rule that merges two copies.

Merging is commutative and idempotent, so copies may arrive in any order, from peers or from a
store. Times are microseconds since 1970. A *serial* is generated like a fencing token, so it orders
events even if a clock goes back. ``docs/wire_services.rst`` specifies the encoding.
"""

from __future__ import annotations

import struct
from enum import IntEnum
from functools import lru_cache
from typing import Final, NamedTuple

from trio_gossip.codec import DecodeError

TOKEN_MAX: Final = 2**62
"""Highest accepted fencing token, chosen so that a next token always exists. A message with a
higher token is dropped.
"""

TIME_MAX: Final = 2**57
"""Latest accepted time in a job's record, in microseconds since 1970. That is in the year 6536. A
message with a later time is dropped.
"""

ERROR_BYTES_MAX: Final = 48
"""Maximum size in bytes of the name of an error's type in a job's record. The rest is cut off."""

TEXT_BYTES_MAX: Final = 160
"""Maximum size in bytes of an error's message in a job's record, where the rest is cut off, and of
a schedule's text, which is left out if it is longer.
"""

RECORD_PREFIX: Final = b"\xff"
"""The first byte of an encoded record. No job's name starts with it, since it is not UTF-8."""

_HEAD: Final = struct.Struct("!cBQQQ")
_SCHEDULE: Final = struct.Struct("!QQQQQBQ?BQQI")
_RESULT: Final = struct.Struct("!QQBIB")
_DETAILS: Final = struct.Struct("!QQQQQBB")
_IS_DONE, _HAS_SCHEDULE, _HAS_RESULT, _HAS_DETAILS = 1, 2, 4, 8


class Stage(IntEnum):
    """The progress of a period. Within one attempt, a later stage replaces an earlier one."""

    FOREIGN = 0
    """Reported by a release without records, which never says how a run has ended."""
    BEGUN = 1
    UNSTARTED = 2
    """Announced, but the function was certainly not called."""
    INTERRUPTED = 3
    ENDED = 4
    """Finished or given up. No further attempt follows."""


class Outcome(IntEnum):
    """How a run has ended."""

    NONE = 0
    MISSED = 1
    INTERRUPTED = 2
    TIMED_OUT = 3
    RAISED = 4
    SUCCEEDED = 5


class Mark(NamedTuple):
    """The latest attempt at the latest period of a periodic job.

    Attributes:
        period: The period's start, or the time at which the schedule starts or resumes.
        serial: The serial of the attempt, or 0 if the job has no schedule yet.
        origin: The serial of the period's first attempt.
        is_contested: Whether two members have begun the period without knowing of each other.
        crashes: The number of earlier attempts whose member was lost.
        at: The time of the attempt.
        due: The start of the next period.
        schedule: A hash of the schedule, or 0 if it is unknown.
        text: The text that has this hash, or an empty string if it is unknown.
    """

    period: int = 0
    serial: int = 0
    stage: Stage = Stage.FOREIGN
    origin: int = 0
    is_contested: bool = False
    crashes: int = 0
    at: int = 0
    due: int = 0
    schedule: int = 0
    text: str = ""

    @property
    def is_unstarted(self) -> bool:
        """Return whether no member can have called the function for this period."""
        return self.stage is Stage.UNSTARTED and not self.is_contested

    @property
    def is_unfinished(self) -> bool:
        """Return whether the function may have been called for this period, and has not ended."""
        return Stage.FOREIGN < self.stage < Stage.ENDED and not self.is_unstarted


class Start(NamedTuple):
    """The serial and the time of the latest call of the function.

    A periodic run is entered when it ends. Until then, its mark has the time.
    """

    serial: int = 0
    at: int = 0


class Result(NamedTuple):
    """The latest run that has ended.

    Attributes:
        duration: The run's length in microseconds, or 0 if it is unknown.
        failures: The number of runs that have failed since the last success.
        error: The type of the last exception since the last success.
        since: The time of the first run or period since then that has not succeeded, or 0.
        message: The message of that exception.
    """

    serial: int = 0
    duration: int = 0
    outcome: Outcome = Outcome.NONE
    failures: int = 0
    error: str = ""
    since: int = 0
    message: str = ""


class Record(NamedTuple):
    """The history of one job.

    Attributes:
        token: The highest fencing token that a runner has had.
        is_done: Whether a once-only job has succeeded.
        epoch: The serial at which the schedule was last set back, after a wrong clock. The next
            three fields count only within the latest epoch.
        resume: The schedule's position before it was set back.
        counted: The time up to which each period has ended or was reported as missed.
        success: The serial and the end of the last success, unless ``result`` is that success.
        given_up: The serial at which the calls of a once-only job last ran out of attempts.
        forgotten: The serial at which the history was discarded. Nothing before it counts.
    """

    token: int = 0
    is_done: bool = False
    start: Start = Start()
    result: Result = Result()
    epoch: int = 0
    resume: int = 0
    counted: int = 0
    mark: Mark = Mark()
    success: Start = Start()
    given_up: int = 0
    forgotten: int = 0

    @property
    def last_success(self) -> Start:
        """Return the serial and the end of the last run that has succeeded."""
        return max(self.success, _success_in(self.start, self.result))

    @property
    def position(self) -> int:
        """Return the time up to which the schedule has progressed."""
        return max(self.mark.period, self.counted)

    @property
    def newest(self) -> int:
        """Return the highest token or serial in the record."""
        mark = self.mark
        serials = self.start.serial, self.result.serial, mark.serial, mark.origin, self.epoch
        return max(self.token, *serials, self.success.serial, self.given_up, self.forgotten)


NO_RECORD: Final = Record()


def _success_in(start: Start, result: Result) -> Start:
    if result.outcome is not Outcome.SUCCEEDED or result.serial != start.serial:
        return NO_RECORD.success
    return Start(start.serial, min(start.at + result.duration, TIME_MAX))


def without_details(record: Record) -> Record:
    """Return the part of a record that all releases with records keep."""
    result = record.result._replace(since=0, message="")
    mark = record.mark._replace(text="")
    return record._replace(result=result, mark=mark, success=Start(), given_up=0, forgotten=0)


def _after(record: Record, forgotten: int) -> Record:
    """Return what a copy has from after the job was forgotten. Tokens must keep rising."""
    if record.forgotten == forgotten:
        return record
    kept = Record(record.token, forgotten=forgotten)
    if record.start.serial > forgotten:
        kept = kept._replace(start=record.start)
    if record.result.serial > forgotten:
        is_done = record.is_done and record.result.outcome is Outcome.SUCCEEDED
        kept = kept._replace(result=record.result, is_done=is_done)
    if record.mark.serial > forgotten:
        progress = {name: getattr(record, name) for name in ("epoch", "resume", "counted", "mark")}
        kept = kept._replace(**progress)
    return kept


def merge(one: Record, other: Record) -> Record:
    """Return a record with everything that either of two copies knows."""
    if one == other:
        return one
    forgotten = max(one.forgotten, other.forgotten)
    one, other = _after(one, forgotten), _after(other, forgotten)
    if one.epoch == other.epoch:
        resume = max(one.resume, other.resume)
        counted = max(one.counted, other.counted)
        progress = one.epoch, resume, counted, _merge_marks(one.mark, other.mark)
    else:
        newer = one if one.epoch > other.epoch else other
        progress = newer.epoch, newer.resume, newer.counted, newer.mark
    start = max(one.start, other.start)
    result = max(one.result, other.result)
    success = max(one.last_success, other.last_success)
    return Record(
        max(one.token, other.token),
        one.is_done or other.is_done,
        start,
        result,
        *progress,
        success if success > _success_in(start, result) else NO_RECORD.success,
        max(one.given_up, other.given_up),
        forgotten,
    )


def _merge_marks(one: Mark, other: Mark) -> Mark:
    if one == other:
        return one
    winner = max(one, other, key=_rank)
    if one.period != other.period or not (one.serial and other.serial):
        return winner
    differ = one.origin != other.origin
    if differ and Stage.FOREIGN in (one.stage, other.stage):  # that run is never reported as ended
        winner = winner._replace(stage=Stage.ENDED)
    is_contested = differ or one.is_contested or other.is_contested
    return winner._replace(origin=min(one.origin, other.origin), is_contested=is_contested)


def _rank(mark: Mark) -> tuple[int | str, ...]:
    order = mark.period, mark.stage is Stage.ENDED, mark.serial, mark.stage
    return *order, mark.crashes, mark.at, mark.due, mark.schedule, mark.text


class Failure(NamedTuple):
    """An exception, as a record holds it."""

    error: str = ""
    message: str = ""

    @classmethod
    def of(cls, error: BaseException) -> Failure:
        """Return the name of an exception's type, and the start of its message in one line."""
        try:
            message = " ".join(str(error)[: 4 * TEXT_BYTES_MAX].split())
        except Exception:  # a broken __str__ must not end the schedule
            message = ""
        texts = (type(error).__name__, ERROR_BYTES_MAX), (message, TEXT_BYTES_MAX)
        return cls(*(_printable(text.encode(errors="replace")[:size]) for text, size in texts))


NO_FAILURE: Final = Failure()


def _printable(data: bytes) -> str:
    return "".join(each if each.isprintable() else "?" for each in data.decode(errors="ignore"))


@lru_cache(maxsize=4096)
def encode_record(record: Record) -> bytes:
    """Encode a record, without the parts that it does not use."""
    flags = _IS_DONE * record.is_done
    parts = list[bytes]()
    if record.mark.serial:
        flags |= _HAS_SCHEDULE
        parts.append(_SCHEDULE.pack(record.epoch, record.resume, record.counted, *record.mark[:-1]))
    if record.result.serial:
        flags |= _HAS_RESULT
        error = record.result.error.encode()
        parts += _RESULT.pack(*record.result[:4], len(error)), error
    numbers = *record.success, record.result.since, record.given_up, record.forgotten
    texts = record.result.message.encode(), record.mark.text.encode()
    if any(numbers) or any(texts):
        flags |= _HAS_DETAILS
        parts += _DETAILS.pack(*numbers, *map(len, texts)), *texts
    return b"".join((_HEAD.pack(RECORD_PREFIX, flags, record.token, *record.start), *parts))


@lru_cache(maxsize=4096)
def decode_record_untrusted(data: bytes) -> Record:
    """Decode a record. Unknown flags and further bytes are ignored.

    Raises:
        DecodeError: The record is malformed.
    """
    try:
        prefix, flags, token, *start = _HEAD.unpack_from(data)
        record = Record(token, bool(flags & _IS_DONE), Start(*start))
        at = _HEAD.size
        if flags & _HAS_SCHEDULE:
            epoch, resume, counted, period, serial, stage, *rest = _SCHEDULE.unpack_from(data, at)
            mark, at = Mark(period, serial, Stage(stage), *rest), at + _SCHEDULE.size
            if serial:
                record = record._replace(epoch=epoch, resume=resume, counted=counted, mark=mark)
        if flags & _HAS_RESULT:
            serial, duration, outcome, failures, size = _RESULT.unpack_from(data, at)
            error = _printable(data[at + _RESULT.size :][: min(size, ERROR_BYTES_MAX)])
            if serial:
                result = Result(serial, duration, Outcome(outcome), failures, error)
                record = record._replace(result=result)
            at += _RESULT.size + size
        if flags & _HAS_DETAILS:
            record = _with_details(record, data[at:])
    except (struct.error, ValueError):
        raise DecodeError("field") from None
    times = record.position, record.resume, record.start.at, record.mark.at, record.mark.due
    latest = max(*times, record.success.at, record.result.since)
    if prefix != RECORD_PREFIX or record.newest > TOKEN_MAX or latest > TIME_MAX:
        raise DecodeError("field")
    return record


def _with_details(record: Record, data: bytes) -> Record:
    serial, at, since, given_up, forgotten, size, text_size = _DETAILS.unpack_from(data)
    end = _DETAILS.size + size
    if max(size, text_size) > TEXT_BYTES_MAX or len(data) < end + text_size:
        raise ValueError
    result = record.result
    mark = record.mark
    success = Start(serial, at)
    if result.serial:
        result = result._replace(since=since, message=_printable(data[_DETAILS.size : end]))
    if mark.serial:
        mark = mark._replace(text=_printable(data[end : end + text_size]))
    success = success if success > record.last_success else record.success
    return record._replace(
        result=result, mark=mark, success=success, given_up=given_up, forgotten=forgotten
    )
