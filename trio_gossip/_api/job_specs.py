"""The checks of the arguments of a call that offers a job."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final

import attrs

from trio_gossip._model.booleans import as_boolean
from trio_gossip._model.counts import check_count
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._runtime.jobs.cron import Cron
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.schedule import PERIOD_MAX, PERIOD_MIN, Every

if TYPE_CHECKING:
    from trio_gossip.services._jobs.job import Tag
    from trio_gossip.services._jobs.schedule import Schedule

_SECONDS_MAX: Final = 1e12
"""Maximum seconds of a job's ``timeout`` and ``catch_up``. A longer time is reduced to it."""


class SpecMaker:
    """A builder that validates the arguments of a job, and makes its ``JobSpec``.

    The constructor takes the options that all kinds of job have, and each public method adds those
    of one kind. ``is_added`` is true for the ``add_*`` methods of a cluster, and false for its
    ``run_*`` methods.
    """

    def __init__(
        self,
        wire: str,
        key: str,
        tag: Tag,
        majority_of: int | None,
        voters: Tag,
        *,
        sticky: bool,
        is_added: bool,
    ) -> None:
        if majority_of is not None:
            check_count("majority_of", majority_of)
            if majority_of == math.inf:
                raise LocalProtocolError("majority_of=inf must be the number of voters")
        if majority_of is None and voters is not None:
            raise LocalProtocolError(
                "voters needs majority_of, the number of members with that tag"
            )
        is_sticky = as_boolean("sticky", sticky)
        self._wire = wire
        self._spec = JobSpec(key, tag, majority_of or 0, is_sticky, voters, is_added=is_added)

    def singleton(self) -> JobSpec:
        return self._finish()

    def once(self, attempts: int | None, timeout: float | None) -> JobSpec:
        if attempts is not None:
            is_valid = _number("attempts", attempts) >= 1 and attempts % 1 == 0
            if not is_valid:
                raise LocalProtocolError(f"attempts={attempts} must be a whole number from 1")
        return self._finish(is_once=True, attempts=attempts, timeout=_timeout(timeout))

    def every(
        self, seconds: float, timeout: float | None, again: bool, catch_up: float | None
    ) -> JobSpec:
        if not PERIOD_MIN <= _number("seconds", seconds) <= PERIOD_MAX:
            raise LocalProtocolError(f"seconds={seconds} must be from {PERIOD_MIN} to ten years")
        microseconds = round(seconds * 1e6)
        return self._periodic(Every(microseconds), timeout, again, catch_up)

    def cron(
        self,
        expression: object,
        zone: object,
        timeout: float | None,
        again: bool,
        catch_up: float | None,
    ) -> JobSpec:
        return self._periodic(Cron(expression, zone), timeout, again, catch_up)

    def _periodic(
        self, schedule: Schedule, timeout: float | None, again: bool, catch_up: float | None
    ) -> JobSpec:
        if catch_up is not None:
            if not _number("catch_up", catch_up) >= 0:  # unlike "< 0", this rejects NaN too
                raise LocalProtocolError(f"catch_up={catch_up} must be at least 0 seconds")
            catch_up = min(catch_up, _SECONDS_MAX)
        return self._finish(
            schedule=schedule,
            timeout=_timeout(timeout),
            again=as_boolean("again", again),
            catch_up=catch_up,
        )

    def _finish(self, **changes: Any) -> JobSpec:
        """Return the spec with the fields of its kind, if the wire format supports them all."""
        spec = attrs.evolve(self._spec, **changes)
        native_features = {
            "sticky jobs": spec.is_sticky,
            "once-only jobs": spec.is_once,
            "again and catch_up": spec.again or spec.catch_up is not None,
        }
        for what, is_used in native_features.items():
            if is_used and self._wire != "native":
                raise LocalProtocolError(f"{what} need the native wire, not wire={self._wire!r}")
        return spec


def _number(name: str, value: object) -> float:
    """Return the argument ``name`` if it is a number. Python counts a boolean as one; we do not."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise TypeError(f"{name} must be a number, not {type(value).__name__}")
    return value


def _timeout(timeout: float | None) -> float | None:
    """Validate the timeout of a run, and reduce it to the limit."""
    if timeout is None:
        return None
    if not _number("timeout", timeout) > 0:  # unlike "<= 0", this rejects NaN too
        raise LocalProtocolError(f"timeout={timeout} must be more than 0 seconds")
    return min(timeout, _SECONDS_MAX)
