"""The schedule of ``run_cron``: a cron expression in a time zone, evaluated by cronsim.

cronsim follows Debian's cron at a change of daylight saving time. If neither the minute nor the
hour starts with ``*``, a time that is skipped runs when the gap ends, and a time that is repeated
runs only the first time. Other expressions follow the clock as it runs. A change of a job's zone is
treated in the same way.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime, tzinfo
from functools import lru_cache
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import cronsim.explain  # noqa: F401  # pyright: ignore[reportUnusedImport] - a running member imports nothing
from cronsim import CronSim, CronSimError

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._runtime.jobs.expressions import oversized_step, translate
from trio_gossip._util.quoting import quoted
from trio_gossip.services._jobs.record import TIME_MAX
from trio_gossip.services._jobs.schedule import Schedule

_SECOND: Final = 1_000_000
_MINUTE: Final = 60 * _SECOND
_SOME_TIME: Final = 1_700_000_000 * _SECOND
_UNITS: Final = (("day", 86_400), ("hour", 3600), ("minute", 60))
_STEP: Final = re.compile(r"(?:\*|0|0-59)/([1-9][0-9]?)")
"""A step through all seconds of a minute, or through all minutes of an hour."""


class Cron(Schedule):
    """The times that match a cron expression.

    Raises:
        TypeError: An argument has the wrong type.
        LocalProtocolError: The expression is invalid, is ambiguous or never matches, or the zone
            is unknown.
    """

    def __init__(self, expression: object, zone: object) -> None:
        """Parse an expression, and reject one that is malformed or never matches."""
        if not isinstance(expression, str):
            raise TypeError(f"a cron expression is text, not {type(expression).__name__}")
        fields: list[str] = []
        try:
            fields, own_zone = translate(expression)
            _check(" ".join(fields))
        except (CronSimError, ValueError) as error:
            cause = str(error).lower() if isinstance(error, CronSimError) else error
            hint = "; of six fields, the first is the second" if len(fields) == 6 else ""
            raise LocalProtocolError(
                f"{quoted(expression)} is not a cron expression ({cause}{hint}); give the minute,"
                ' hour, day of the month, month and day of the week, as in "0 3 * * MON"'
            ) from None
        if fault := oversized_step(fields):
            raise LocalProtocolError(f"in {quoted(expression)}, {fault}")
        self._zone = _find_zone(zone)
        if own_zone is not None:
            if str(self._zone) not in ("UTC", own_zone):  # UTC is the default, so it is no conflict
                text = f"{quoted(expression)} names another time zone than tz={zone!s}"
                raise LocalProtocolError(text)
            self._zone = _find_zone(own_zone)
        super().__init__(ascii(f"{' '.join(fields)} {self._zone}"))
        self._last = (TIME_MAX, TIME_MAX)
        """The time that was last asked for, and the first matching minute after it."""
        # cronsim applies Debian's rules only to five fields, so the seconds are evaluated apart.
        self._minutes = " ".join(fields[-5:])
        self._seconds = _seconds_of(fields[0]) if len(fields) == 6 else (0,)
        self._expression = " ".join(fields)
        if self.after(_SOME_TIME) == TIME_MAX:
            raise LocalProtocolError(f"no date matches the cron expression {quoted(expression)}")

    def after(self, time: int) -> int:
        # Find the first matching minute whose last matching second is still to come.
        minute = self._minute_after(time - self._seconds[-1] * _SECOND)
        for second in self._seconds:
            if (start := minute + second * _SECOND) > time:
                return min(start, TIME_MAX)
        return TIME_MAX

    def counterpart(self, period: int, text: str) -> int | None:
        """See :class:`Schedule`. That period has the same date and time of day in this zone."""
        expression, zone_name = _split_text(text)
        if expression != self._expression or not _has_fixed_times(self._minutes):
            return None
        try:
            zone = _find_zone(zone_name)
        except LocalProtocolError:  # this host's database lacks the other member's zone
            return None

        minute, within_minute = divmod(period, _MINUTE)
        # A time that daylight saving time skips has run at the end of the gap, so its own time of
        # day is unknown. The second before the period is earlier in either case.
        before = datetime.fromtimestamp(60 * minute - 1, zone)
        # If this zone skips or repeats that time of day, the earlier reading loses no period.
        second = min(before.replace(tzinfo=self._zone, fold=fold).timestamp() for fold in (0, 1))
        return min(self._minute_after(round(second) * _SECOND) + within_minute, TIME_MAX)

    def _minute_after(self, time: int) -> int:
        """Return the first matching minute after a time. An answer holds until that minute."""
        asked, found = self._last
        if not asked <= time < found:
            found = _match_after(self._minutes, self._zone, max(time, -_MINUTE) // _SECOND)
            self._last = time, found
        return found


@lru_cache(maxsize=1024)
def _check(expression: str) -> None:
    CronSim(expression, datetime.fromtimestamp(0, UTC))


@lru_cache(maxsize=1024)
def _has_fixed_times(expression: str) -> bool:
    """Return whether five fields name times of day, and not a rhythm such as every hour."""
    minute, hour, *_ = expression.split()
    if minute.startswith("*") or hour.startswith("*"):
        return False
    return len(CronSim(expression, datetime.fromtimestamp(0, UTC)).hours) < 24


def _split_text(text: str) -> tuple[str, str]:
    """Return the expression and the zone of a cron schedule's text, which has both in quotes."""
    expression, _, zone = text[1:-1].rpartition(" ")
    return expression, zone


@lru_cache(maxsize=64)
def _seconds_of(field: str) -> tuple[int, ...]:
    """Return the seconds of a minute that a field matches, in order."""
    seconds = CronSim(f"{field} * * * * *", datetime.fromtimestamp(59, UTC))
    return tuple(sorted({next(seconds).second for _ in range(60)}))


@lru_cache(maxsize=1024)
def _match_after(expression: str, zone: tzinfo, second: int) -> int:
    """Return the first match after a second. Jobs that are due together all ask for the same."""
    matches = CronSim(expression, datetime.fromtimestamp(second, UTC).astimezone(zone))
    times = (round(match.timestamp()) for match in matches)
    # In the second pass of a repeated hour, cronsim returns times of the first pass.
    return next((time * _SECOND for time in times if time > second), TIME_MAX)


def _find_zone(zone: object) -> tzinfo:
    if zone is UTC or zone == "UTC":  # needs no database
        return UTC
    if isinstance(zone, ZoneInfo):
        return zone
    if not isinstance(zone, str):
        raise TypeError(f'tz must be a name such as "Europe/Berlin", not {type(zone).__name__}')
    try:
        return ZoneInfo(zone)
    except (ZoneInfoNotFoundError, ValueError, OSError, ImportError):
        raise LocalProtocolError(
            f'unknown time zone {quoted(zone)}; give a name such as "Europe/Berlin",'
            " in that letter case"
        ) from None


@lru_cache(maxsize=1024)
def describe_schedule(text: str) -> tuple[str | None, str | None]:
    """Return a schedule in words and its time zone, given its text. A peer may have sent that."""
    # The text of an interval is its length in microseconds.
    if text.isascii() and text.isdigit() and (seconds := int(text) / 1e6):
        return _describe_interval(seconds), "UTC"
    expression, zone = _split_text(text)
    if interval := _interval_of(expression):
        return _describe_interval(interval), zone
    with suppress(Exception):  # cronsim has no words for some expressions that it can evaluate
        return CronSim(expression, datetime.fromtimestamp(0, UTC)).explain(), zone
    return expression or None, zone or None


def _interval_of(expression: str) -> int | None:
    """Return the seconds between the matches of a lone step, or None for any other expression.

    The step must divide 60. Any other step has a shorter gap at the end of the minute or hour.
    """
    match expression.split():
        case [field, "*", "*", "*", "*", "*"]:
            unit_seconds = 1
        case [field, "*", "*", "*", "*"] | ["0", field, "*", "*", "*", "*"]:
            unit_seconds = 60
        case _:
            return None
    found = _STEP.fullmatch(field)
    if found is None:
        return None
    step = int(found[1])
    return step * unit_seconds if 60 % step == 0 else None


def _describe_interval(seconds: float) -> str:
    """Return an interval in words, in the largest unit that divides it."""
    units = ((unit, size) for unit, size in _UNITS if seconds % size == 0)
    unit, size = next(units, ("second", 1))
    count = seconds / size
    return f"Every {unit}" if count == 1 else f"Every {count:.12g} {unit}s"
