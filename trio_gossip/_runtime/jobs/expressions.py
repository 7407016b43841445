"""Translation of cron expressions, as crontab, Kubernetes, Quartz and EventBridge write them."""

from __future__ import annotations

import re
from typing import Final

_NICKNAMES: Final = {
    "@YEARLY": "0 0 1 1 *",
    "@ANNUALLY": "0 0 1 1 *",
    "@MONTHLY": "0 0 1 * *",
    "@WEEKLY": "0 0 * * 0",
    "@DAILY": "0 0 * * *",
    "@MIDNIGHT": "0 0 * * *",
    "@HOURLY": "0 * * * *",
}
_DAYS: Final = ("SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT")
_MONTHS: Final = "JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC"
_NUMBERS: Final = {name: n for n, name in (*enumerate(_DAYS), *enumerate(_MONTHS.split(), 1))}
_FIELDS: Final = ("second", "minute", "hour", "day of the month", "month", "day of the week")
_SIZES: Final = (60, 60, 24, 31, 12, 7)
_FIRSTS: Final = (0, 0, 0, 1, 1, 0)
_ZONE: Final = re.compile(r"(?:CRON_)?TZ=['\"]?([^\s'\"]*)['\"]?\s+", re.IGNORECASE)
_NUMBERED_DAY: Final = re.compile(r"(?:^|[,-])\d")


def translate(expression: str) -> tuple[list[str], str | None]:
    """Return the five or six fields that cronsim reads, and the zone that an expression names.

    Raises:
        ValueError: The expression has no such form. The message is a short phrase.
    """
    text = expression.strip().removeprefix("\ufeff")
    zone = None
    if match := _ZONE.match(text):
        text, zone = text[match.end() :], match[1]
    text = text.upper()
    if text.startswith(("@EVERY", "RATE(")):
        raise ValueError("add_every and run_every take an interval")
    if text == "@REBOOT":
        raise ValueError("a cluster does not reboot; run_once runs a function once")
    if text.startswith("@") and text not in _NICKNAMES:
        raise ValueError(f"the nicknames are {', '.join(_NICKNAMES).lower()}")
    is_wrapped = text.startswith("CRON(") and text.endswith(")")
    fields = (text[5:-1] if is_wrapped else _NICKNAMES.get(text, text)).split()
    # EventBridge has a year and no second. Its "?" is where Quartz has the hour or the month.
    has_year = len(fields) == 7 or (len(fields) == 6 and (is_wrapped or "?" in fields[2::2]))
    if has_year and fields.pop() not in "*?":
        raise ValueError("a job cannot be limited to some years, so the year must be *")
    if len(fields) not in (5, 6):
        raise ValueError(f"it has {len(fields)} fields")
    *times, day, month, weekday = fields
    if re.search(r"\dW|L-", day):
        raise ValueError("of the forms with W and L, the day of the month can be only L and LW")
    # Quartz and EventBridge count from Sunday as 1. Spring writes Quartz's form, but counts from 0.
    if (has_year or (len(fields) == 6 and day == "?")) and _NUMBERED_DAY.search(weekday):
        if not has_year:
            raise ValueError("Quartz and Spring number the days differently, so write MON to SUN")
        weekday = re.sub(r"(?<![/#\d])\d+", _from_sunday, weekday)
    if has_year:  # their week ends on Saturday, so "MON/2" does not reach Sunday
        weekday = re.sub(r"(?<![^,])(\w+)/", r"\1-6/", weekday)
    weekday = re.sub(f"({'|'.join(_DAYS)})(?=L)", lambda name: str(_NUMBERS[name[0]]), weekday)
    day, weekday = ("*" if each == "?" else each for each in (day, weekday))
    fields = [*times, day, month, weekday]
    return [
        ",".join(_unwrapped(term, index) for term in field.split(","))
        for index, field in enumerate(fields, len(_FIELDS) - len(fields))
    ], zone


def _from_sunday(match: re.Match[str]) -> str:
    if not 1 <= int(match[0]) <= len(_DAYS):
        raise ValueError("with a year, the days of the week are 1 for Sunday to 7")
    return str(int(match[0]) - 1)


def _unwrapped(term: str, index: int) -> str:
    """Split a range that passes the end of its field, such as ``FRI-MON`` or the hours ``22-2``."""
    match = re.fullmatch(r"(\d+|[A-Z]{3})-(\d+|[A-Z]{3})", term)
    if match is None:
        return term
    start, stop = (int(it) if it.isdigit() else _NUMBERS.get(it, 0) for it in match.groups())
    least = _FIRSTS[index]
    most = _FIRSTS[index] + _SIZES[index] - 1
    if start <= stop:
        return term
    if _FIELDS[index] == "day of the week" and start == 7:  # Sunday is 0 and 7
        return f"0-{match[2]}"
    return f"{match[1]}-{most},{least}-{match[2]}"


def oversized_step(fields: list[str]) -> str | None:
    """Return a phrase on a step that is larger than its field, if valid fields have one."""
    for field, name, size in zip(fields[::-1], _FIELDS[::-1], _SIZES[::-1], strict=False):
        for step in map(int, re.findall(r"/(\d+)", field)):
            if step > size:
                return (
                    f"the step {step} exceeds the {size} values of the {name}, so only the first of"
                    " them matches; add_every and run_every take any interval"
                )
    return None
