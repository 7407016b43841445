"""The warning that a member's container is nearly full.

The kernel's kill leaves nothing in the program's log. It also repeats, because a restarted member
fetches the same data.

The check follows the engine's timers, so it adds no wake-up.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip._util.cgroups import ControlGroup, MemoryUse, find_memory_limits
from trio_gossip.engine.outputs import Remark
from trio_gossip.services._state.records import Scope

if TYPE_CHECKING:
    from trio_gossip._runtime.expiring.maps import ExpiringMaps
    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.topics.gateway import Topics
    from trio_gossip._runtime.wall_clock import WallClock
    from trio_gossip.services._state.service import State

USED_PERCENT_MAX: Final = 80
"""Percentage of a control group's memory limit at which a member warns. Nothing is refused."""

NEGLIGIBLE_PERCENT_MAX: Final = 2
"""Percentage of a memory limit up to which a member's data is negligible. Such a member neither
reads the control group's figures nor warns.
"""

MEMORY_CHECK_SECONDS: Final = 1.0
"""Minimum seconds between two readings of a control group's memory."""

MEMORY_STEADY_SECONDS: Final = 30.0
"""Seconds between two readings of a control group's memory while the member's data is unchanged."""

_RECORD_OVERHEAD: Final = 500
"""Approximate bytes of Python's objects for each key. They are nearly all that a tiny key takes."""

_MIB: Final = 1 << 20


class _Held(NamedTuple):
    """The estimated bytes of a member's data.

    Replicas, presence, calls, streams and unread events are not counted.
    """

    expiring: int
    state: int
    unread: int
    topic_log: int


class LowMemoryWarning:
    """A check of the memory limits that the process had when the member opened.

    A changed limit is noticed only while the member's data is not negligible under the old one.
    """

    def __init__(
        self,
        host: DriverHost,
        wall: WallClock,
        state: State,
        expiring: ExpiringMaps,
        topics: Topics,
    ) -> None:
        self._host = host
        self._state = state
        self._expiring = expiring
        self._topics = topics
        # A simulated run must not depend on the machine that plays it.
        self._limits = find_memory_limits() if wall.is_real else {}
        """The limit of each group at its latest reading."""
        self._check_at = -math.inf
        self._steady_until = -math.inf
        self._total = 0
        """The bytes that the member held at the latest check."""

    def check(self, now: float) -> None:
        """Warn if a check is due, and finds a group nearly full."""
        # Without limits this is only a fast path: the loop below would have no group to read.
        if not self._limits or now < self._check_at:
            return
        self._check_at = now + MEMORY_CHECK_SECONDS

        held = self._measure()
        total = sum(held)
        # A reading each second would be a large part of what an idle member costs.
        if total == self._total and now < self._steady_until:
            return
        self._total = total
        self._steady_until = now + MEMORY_STEADY_SECONDS

        for group, limit in list(self._limits.items()):
            if _is_negligible(total, limit):  # many programs fill their container by themselves
                continue
            use = self._read(group)
            if use is None or _is_negligible(total, use.limit):  # the limit may have been raised
                continue
            if 100 * use.used >= USED_PERCENT_MAX * use.limit:
                self._host.bump("memory_low")
                self._host.remark(Remark("low memory", _describe(use, held)))
                return

    def _read(self, group: ControlGroup) -> MemoryUse | None:
        """Return a group's figures, or None if they are unreadable or it has lost its limit."""
        try:
            use = group.read()
        except (OSError, ValueError, MemoryError):
            # The group is kept, because a lack of descriptors or of memory can pass.
            self._host.bump("memory_unreadable")
            return None
        if use is None:
            del self._limits[group]
        else:
            self._limits[group] = use.limit
        return use

    def _measure(self) -> _Held:
        # Empty queues add nothing to the sum, but each check would visit thousands of them.
        if self._topics.hub is not None:
            self._topics.hub.subscriber.skip_empty_queues()
        replica = self._expiring.mesh.replica
        state_bytes = 0
        for scope in Scope:
            use = self._state.replica(scope).slots.use
            state_bytes += use.bytes + _RECORD_OVERHEAD * use.records
        return _Held(
            expiring=replica.size + _RECORD_OVERHEAD * len(replica.rows),
            state=state_bytes,
            unread=self._topics.count_unread_bytes(),
            topic_log=self._topics.log_bytes,
        )


def _is_negligible(held_bytes: int, limit: int) -> bool:
    return 100 * held_bytes <= NEGLIGIBLE_PERCENT_MAX * limit


def _describe(use: MemoryUse, held: _Held) -> str:
    kinds = (
        (held.expiring, "expiring keys (expiring_bytes_max)"),
        (held.state, "state (state_bytes_max)"),
        # Subscriptions to one topic share each payload, so this figure can be too high.
        (held.unread, "unread topic messages (counted for each subscription; see its limit)"),
        (held.topic_log, "recently published messages"),
    )
    sizes = ", ".join(f"{size / _MIB:.1f} MiB of {kind}" for size, kind in kinds if size)
    return (
        f"this container is nearly out of memory: it uses {use.used // _MIB} of"
        f" {use.limit // _MIB} MiB, and the kernel may kill or stall its processes at that limit."
        f" This member holds about {sizes}. Raise the container's memory limit, or keep less data"
    )
