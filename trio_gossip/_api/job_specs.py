"""The checks of the arguments of a call that offers a job."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import attrs

from trio_gossip._model.booleans import as_boolean
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._runtime.jobs.cron import Cron
from trio_gossip._util.logs import get_logger
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.schedule import PERIOD_MAX, PERIOD_MIN, Every

if TYPE_CHECKING:
    from trio_gossip.services._jobs.schedule import Schedule

logger = get_logger("trio_gossip.jobs")

_SECONDS_MAX: Final = 1e12
"""Maximum seconds of a job's ``timeout`` and ``catch_up``. A longer time is reduced to it."""


class SpecMaker:
    """The options that all kinds of job have. Each method adds those of one kind."""

    def __init__(self, wire: str, key: str, *options: Any, is_added: bool) -> None:
        tag, majority_of, voters, sticky = options
        if majority_of is not None and majority_of < 1:
            raise LocalProtocolError(f"majority_of={majority_of} must be at least 1")
        if majority_of is None and voters is not None:
            raise LocalProtocolError(
                "voters needs majority_of, the number of members with that tag"
            )
        is_sticky = as_boolean("sticky", sticky)
        self._wire = wire
        self._spec = JobSpec(key, tag, majority_of or 0, is_sticky, voters, is_added=is_added)

    def singleton(self) -> JobSpec:
        """Return the spec of a singleton job."""
        return self._finish()

    def once(self, attempts: int | None, timeout: float | None) -> JobSpec:
        """Return the spec of a once-only job."""
        if attempts is not None and not (_number("attempts", attempts) >= 1 and attempts % 1 == 0):
            raise LocalProtocolError(f"attempts={attempts} must be a whole number from 1")
        return self._finish(is_once=True, attempts=attempts, timeout=_timeout(timeout))

    def every(self, seconds: float, *options: Any) -> JobSpec:
        """Return the spec of a job with a fixed period."""
        if not PERIOD_MIN <= _number("seconds", seconds) <= PERIOD_MAX:
            raise LocalProtocolError(f"seconds={seconds} must be from {PERIOD_MIN} to ten years")
        return self._periodic(Every(round(seconds * 1e6)), *options)

    def cron(self, expression: object, zone: object, *options: Any) -> JobSpec:
        """Return the spec of a job with a cron expression."""
        schedule = Cron(expression, zone)
        if schedule.doubt and self._spec.is_added:
            raise LocalProtocolError(schedule.doubt)
        if schedule.doubt:
            logger.warning("the job %r may run too often: %s", self._spec.key, schedule.doubt)
        return self._periodic(schedule, *options)

    def _periodic(
        self, schedule: Schedule, timeout: float | None, again: bool, catch_up: float | None
    ) -> JobSpec:
        if catch_up is not None and not _number("catch_up", catch_up) >= 0:
            raise LocalProtocolError(f"catch_up={catch_up} must be at least 0 seconds")
        return self._finish(
            schedule=schedule,
            timeout=_timeout(timeout),
            again=as_boolean("again", again),
            catch_up=catch_up and min(catch_up, _SECONDS_MAX),
        )

    def _finish(self, **changes: Any) -> JobSpec:
        spec = attrs.evolve(self._spec, **changes)
        needs = {
            "sticky jobs": spec.is_sticky,
            "once-only jobs": spec.is_once,
            "again and catch_up": spec.again or spec.catch_up is not None,
        }
        for what, is_used in needs.items():
            if is_used and self._wire != "native":
                raise LocalProtocolError(f"{what} need the native wire, not wire={self._wire!r}")
        return spec


def _number(name: str, value: object) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise TypeError(f"{name} must be a number, not {type(value).__name__}")
    return value


def _timeout(timeout: float | None) -> float | None:
    if timeout is not None and not _number("timeout", timeout) > 0:
        raise LocalProtocolError(f"timeout={timeout} must be more than 0 seconds")
    return timeout and min(timeout, _SECONDS_MAX)
