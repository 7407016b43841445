"""The rule by which a handler without a ``limit`` refuses the surplus of a surge.

Calls that compute in threads all start in time, so ``lateness.py`` cannot help them. They share the
CPU, or queue for a pool, until all of them time out. The cure is to run fewer at once. But calls
also time out for other reasons, and a refusal would then lose a call that has a chance. So a surge
needs three signs:

* Timeouts outnumber answers, by more calls than the limit would hold. A rare call that hangs is no
  surge, and a brief backlog clears by itself.
* The call that timed out began at over twice the *level* at which the handler answers at its
  usual speed. A call's level is the number of calls that run when it begins, itself included. Long
  polls time out at any level.
* Several threads compute. A database that hangs is no surge.

The limit then starts at twice that level, and follows the outcomes. It never applies to a call that
is more patient than those that timed out::

    state    input                                          next state
    -------  ---------------------------------------------  ----------
    CALM     a timeout                                      LOSING
    LOSING   as many answers as recent timeouts             CALM
    LOSING   a timeout with the three signs                 SURGE
    SURGE    an answer or a timeout: the limit moves        SURGE
    SURGE    the limit falls below 1: it does not help      CALM
    SURGE    nothing was refused for RELEASE_SECONDS        CALM

This module does no I/O and reads no clock.
"""

from __future__ import annotations

import enum
import math
from collections import deque
from typing import TYPE_CHECKING, Final

from trio_gossip.services._rpc.lateness import PATIENCE_TOLERANCE

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.services._rpc.lateness import Stamp

LOSSES_MIN: Final = 4
"""The least number by which recent timeouts must outnumber answers."""

RELEASE_SECONDS: Final = 1.0
"""Seconds without a refusal after which a surge is over."""

BRIEF_SECONDS: Final = 0.01
"""A calm handler need not be told of an answer that took less. No call has piled up behind it."""

MEMORY_SECONDS: Final = 60.0
"""Seconds after which the fastest answer is forgotten, because the handler's work may change."""

_TOLERANCE: Final = 1.25
"""The factor by which an answer at the usual speed may be slower than the fastest."""

_FADING: Final = 0.99
"""The factor by which such an answer may lower the usual level, since levels vary by chance."""

_QUICK_SHARE: Final = 0.1
"""In a surge, a quick answer uses at most this share of the time that the fastest has to spare."""

_STEP: Final = 0.25
"""The number by which each answer moves the limit in a surge."""

_BACK_OFF: Final = 0.75
"""The share of its level to which a call that times out in a surge lowers the limit."""


class AdmissionState(enum.Enum):
    """Whether the calls of a handler time out, and whether some are refused for that."""

    CALM = enum.auto()
    LOSING = enum.auto()
    SURGE = enum.auto()


class Admission:
    """The adaptive limit of one handler.

    Args:
        is_crowded: Returns whether several threads compute. It is slow, so it is asked last.
        on_surge: Called when a surge begins.

    Attributes:
        is_alert: Whether the state is not ``CALM``. Otherwise every call is admitted.
        limit: The highest level at which a call is admitted in a surge.
    """

    def __init__(self, is_crowded: Callable[[], bool], on_surge: Callable[[], None]) -> None:
        self._is_crowded = is_crowded
        self._on_surge = on_surge
        self._enter(AdmissionState.CALM)
        self.limit = math.inf
        self._losses = 0.0
        self._fastest = math.inf
        """The seconds of the fastest recent answer."""
        self._fastest_at = -math.inf
        self._usual_level = 0.0
        """The highest recent level of an answer at the usual speed, or 0 if none is known."""
        self._timeouts: deque[float] = deque(maxlen=15)
        self._patience = 0.0
        """The median of the latest timeouts that have run out, which no odd call can distort."""
        self._began_at = -math.inf
        self._refused_at = -math.inf
        self._admitted_at = -math.inf

    def _enter(self, state: AdmissionState) -> None:
        self.state = state
        self.is_alert = state is not AdmissionState.CALM

    def on_answer(self, level: int, seconds: float, now: float) -> None:
        """Learn from a call that was answered after running for some seconds."""
        self._losses = max(0.0, self._losses - 1)
        if self.state is AdmissionState.SURGE:
            if now - seconds > self._began_at:  # the earlier calls say nothing about the limit
                self._follow(level, seconds, now)
            return
        if not self._losses:
            self._enter(AdmissionState.CALM)
        if level > 1:  # a lone call does not show that the handler answers concurrent ones
            if seconds < self._fastest or now > self._fastest_at + MEMORY_SECONDS:
                self._fastest = seconds
                self._fastest_at = now
            if seconds <= _TOLERANCE * self._fastest:
                self._usual_level = max(level, _FADING * self._usual_level)

    def _follow(self, level: int, seconds: float, now: float) -> None:
        """Move the limit towards the level at which half of the answers are quick."""
        self._fastest = min(self._fastest, seconds)
        is_quick = seconds <= self._fastest + _QUICK_SHARE * (self._patience - self._fastest)
        if not is_quick and self._is_crowded():  # otherwise the call has only waited
            if level <= self.limit:
                self._lower(self.limit - _STEP)
        elif level > self.limit / 2:
            self.limit = max(self.limit, level if is_quick else 0) + _STEP
        elif now > self._refused_at + RELEASE_SECONDS:
            self._end_surge()

    def on_timeout(self, level: int, stamp: Stamp, now: float) -> None:
        """Learn from a call whose caller has given up."""
        self._timeouts.append(stamp.timeout)
        self._patience = sorted(self._timeouts)[len(self._timeouts) // 2]
        if self.state is AdmissionState.SURGE:
            self._losses = min(self._losses + 1, LOSSES_MIN)
            if self._losses == LOSSES_MIN and stamp.sent_at > self._began_at:
                self._lower(min(self.limit, _BACK_OFF * level))
            return
        self._enter(AdmissionState.LOSING)
        first_limit = 2 * self._usual_level
        losses_needed = LOSSES_MIN + first_limit
        self._losses = min(self._losses + 1, losses_needed)
        if self._losses == losses_needed and 0 < first_limit < level and self._is_crowded():
            self._enter(AdmissionState.SURGE)
            self.limit = first_limit
            self._began_at = self._refused_at = self._admitted_at = now
            self._on_surge()

    def _lower(self, limit: float) -> None:
        self.limit = limit
        if limit < 1:  # the number of calls is not the cause, so the usual level has misled
            self._usual_level = 0.0
            self._fastest = math.inf
            self._end_surge()

    def _end_surge(self) -> None:
        self._enter(AdmissionState.CALM)
        self.limit = math.inf
        self._losses = 0.0

    def admits(self, level: int, stamp: Stamp) -> bool:
        """Return whether a call that has just arrived may begin at this level."""
        if stamp.timeout > PATIENCE_TOLERANCE * self._patience:
            return True
        now = stamp.sent_at
        if level > self.limit and now > self._refused_at + RELEASE_SECONDS:
            self._end_surge()
        # Calls that last long may fill the limit, and only a further one can show if they compute.
        if level <= self.limit or now > self._admitted_at + 2 * self._patience:
            self._admitted_at = now
            return True
        self._refused_at = max(self._refused_at, now)
        return False
