"""Warnings about a program's arguments, which would otherwise be repeated at each call."""

from __future__ import annotations

from typing import Final

from trio_gossip._util.logs import get_logger

WARNINGS_MAX: Final = 32
"""Maximum number of different warnings of one kind for a member. Further ones are not logged."""

logger = get_logger("trio_gossip.driver")


class WarnOnce:
    """The warnings of one kind that a member has logged. Any thread may use it."""

    def __init__(self) -> None:
        self._logged: set[str] = set()

    def warn(self, text: str | None) -> None:
        """Log a warning, unless it is None or has been logged before."""
        if text is None or text in self._logged:
            return
        if len(self._logged) < WARNINGS_MAX:
            self._logged.add(text)
            logger.warning("%s", text)
