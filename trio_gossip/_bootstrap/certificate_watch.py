"""The decisions of ``tls_watch``: when to load the certificate files, and when to warn of them.

The member polls a checksum of what the three paths lead to. That follows every way to replace a
file, including Kubernetes' swap of the link ``..data``, which changes none of the paths themselves.

Files are loaded only after two looks in a row have found the same contents. A writer may replace
the three one by one, and the first half of a file with two CAs is a valid file too.

This module does no I/O, and reads no clock.
"""

from __future__ import annotations

import re
from enum import Enum, auto
from typing import Final

from trio_gossip._util.throttle import LogThrottle

WARNING_PAUSE_SECONDS: Final = 60.0
"""Time after a warning about unusable files before the same cause is logged again."""

WARNING_PAUSE_SECONDS_MAX: Final = 3600.0
"""Maximum of that pause, which doubles while the cause remains."""


class FileState(Enum):
    """The state of the certificate files at one look."""

    IN_USE = auto()
    """They hold what the member uses."""
    CHANGING = auto()
    """They differ from the previous look, so their writer may not have finished."""
    SETTLED = auto()
    """They are new, and the same as at the previous look, so the member should load them.

    Refused files stay in this state and are tried at each look, because they can become usable
    without a change: a certificate is not valid yet if its issuer's clock is ahead.
    """


class CertificateWatch:
    """Which certificate files a member uses, has seen and has warned of, by their checksums."""

    def __init__(self, checksum: bytes) -> None:
        self._in_use = checksum
        self._last_seen = checksum
        self._warnings = _new_throttle()

    def look(self, checksum: bytes) -> FileState:
        """Record the checksum that the files have now, and return their state."""
        previous = self._last_seen
        self._last_seen = checksum
        if checksum == self._in_use:
            self._warnings = _new_throttle()  # the next failure is news, whatever its cause
            return FileState.IN_USE
        return FileState.SETTLED if checksum == previous else FileState.CHANGING

    def on_loaded(self, checksum: bytes) -> None:
        """Record that the member now uses the files with this checksum, whoever has loaded them."""
        self._in_use = checksum
        self.look(checksum)

    def admits_warning(self, cause: str, now: float) -> bool:
        """Return whether to log a failed load, and if so start the pause for its cause."""
        topic = re.sub(r"\d", "", cause)  # some causes include the current time
        return self._warnings.admits(topic, now)


def _new_throttle() -> LogThrottle:
    return LogThrottle(WARNING_PAUSE_SECONDS, WARNING_PAUSE_SECONDS_MAX)
