"""Counting and logging of what an adapter has lost or refused."""

from __future__ import annotations

import logging
import threading
import time
from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from trio_gossip._util.threads import start_in_empty_context

if TYPE_CHECKING:
    from trio_gossip import Gap

logger = logging.getLogger("trio_gossip.contrib")

WARNING_SECONDS: Final = 10
"""Minimum interval in seconds between an adapter's warnings of one kind. Every occurrence is still
counted.
"""

HANDLER_SECONDS: Final = 0.25
"""Maximum seconds for which an adapter waits until a warning is handled. A log handler may be the
adapter's caller, or may call it.
"""


class Losses:
    """Counters of what an adapter has lost or refused, with rate-limited logging."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._counts: Counter[str] = Counter()
        self._quiet_until: dict[str, float] = {}

    def counts(self) -> Counter[str]:
        """Return a copy of the counters."""
        with self._lock:
            return self._counts.copy()

    def record(self, kind: str, warning: str = "", *args: object) -> None:
        """Count an occurrence, and log the warning unless one of its kind was just logged."""
        now = time.monotonic()
        with self._lock:
            self._counts[kind] += 1
            if not warning or now < self._quiet_until.get(kind, now):
                return
            self._quiet_until[kind] = now + WARNING_SECONDS
        # A log handler that sends through the adapter holds its lock meanwhile, so logging from the
        # sending thread could deadlock.
        thread = threading.Thread(target=logger.warning, args=(warning, *args), daemon=True)
        with suppress(RuntimeError):  # the interpreter is exiting
            start_in_empty_context(thread)
            thread.join(HANDLER_SECONDS)

    def record_gap(self, gap: Gap) -> None:
        self.record("gaps", "messages from %r may be missing (%s)", gap.sender, gap.reason)

    def record_malformed(self) -> None:
        self.record("malformed", "dropped a message that cannot be decoded")
