"""The operations on a member's expiring maps."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import ClusterStoppedError, LocalProtocolError, PeerUnreachableError
from trio_gossip._runtime.expiring.hand_over import DrainExpiring
from trio_gossip._runtime.expiring.mesh import Mesh
from trio_gossip._runtime.readiness import Hold
from trio_gossip._runtime.state.watch import StateChange
from trio_gossip.services._expiring.channels import Report
from trio_gossip.services._expiring.rows import HEAD, MAP_NAME_BYTES_MAX, value_of, writer_of
from trio_gossip.services._state.records import is_key
from trio_gossip.services._state.store import check_write

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._runtime.drain import Draining
    from trio_gossip._runtime.host import Host
    from trio_gossip._runtime.readiness import Readiness
    from trio_gossip._runtime.state.watch import StateChanges, StateChangesRegistry
    from trio_gossip.services._expiring.replica import Changed, Usage

TTL_SECONDS_MAX: Final = 3650 * 86_400
"""Maximum ttl of an expiring map, which is ten years. A longer one raises an error."""


def _list(
    rows: dict[str, bytes], name: str, prefix: str, now_ms: float
) -> list[tuple[str, str, bytes]]:
    start = name + "\0" + prefix
    return [
        (writer_of(rows[slot]), slot[len(name) + 1 :], value)
        for slot in sorted(each for each in rows if each.startswith(start))
        if (value := value_of(rows[slot], now_ms)) is not None
    ]


class ExpiringMaps:
    """All maps. Only ``push``, ``write``, ``changes`` and ``flush`` need the member's thread."""

    def __init__(
        self,
        host: Host,
        wall: Callable[[], float],
        readiness: Readiness,
        draining: Draining,
        watchers: StateChangesRegistry,
    ) -> None:
        self._host = host
        self._wall = wall
        self._watchers = watchers
        self.mesh = mesh = Mesh(host, wall, readiness, self._publish)
        self._replica = mesh.replica
        self._rows = mesh.replica.rows
        self.push = mesh.push
        self.wrong_clocks = mesh.wrong_clocks
        self._readiness = readiness
        readiness.listeners.append(mesh.wake)
        drain = DrainExpiring(host, mesh, readiness)
        draining.add_output("expiring keys", drain.count, drain.flush)

    def declare(self, name: str, ttl: float) -> None:
        """Raise LocalProtocolError unless this member can have a map with this name and ttl."""
        if (wire := self._host.config.wire) != "native":
            raise LocalProtocolError(f"wire={wire!r} has no expiring maps: use wire='native'")
        if not is_key(name) or len(name.encode()) > MAP_NAME_BYTES_MAX or "\0" in name:
            raise LocalProtocolError(
                f"a map's name must be 1 to {MAP_NAME_BYTES_MAX} bytes of UTF-8, without a zero"
            )
        if ttl > TTL_SECONDS_MAX:
            raise LocalProtocolError(f"a ttl of {ttl:g} seconds is over the limit of ten years")

    def get(self, name: str, key: str) -> bytes | None:
        """Return a key's value, or None."""
        return value_of(self._rows.get(name + "\0" + key), 1000.0 * self._wall())

    def time_left(self, name: str, key: str) -> float | None:
        """Return the seconds until a key expires, or None if it has no value."""
        deadline: int = HEAD.unpack_from(self._rows.get(name + "\0" + key, bytes(HEAD.size)))[1]
        left = deadline - self.mesh.wall_ms()
        return left / 1000 if left > 0 else None

    def items(self, name: str, prefix: str) -> list[tuple[str, str, bytes]]:
        """Return the writer, key and value of the keys that start with ``prefix``, by key."""
        return _list(self._rows.copy(), name, prefix, self.mesh.wall_ms())

    def usage(self) -> dict[str, Usage]:
        """Return the usage of each map that has records."""
        return dict(self._replica.usage)

    @property
    def fullness(self) -> float:
        """Return the share of the limits that is in use. At 1, new keys are refused."""
        return self._replica.fullness

    def incapable(self) -> list[str]:
        """Return the peers that cannot hold the maps, if these are in use."""
        return sorted(self.mesh.incapable)

    def put(self, name: str, key: str, value: bytes | None, ttl: float, map_ttl: float) -> bool:
        """Set or delete a key locally, and return whether it had a value. Call ``push`` next.

        Raises:
            LocalProtocolError: The key or value is too long, a limit is reached, or this member
                has left. Nothing has changed.
        """
        if self._host.stopped:
            raise ClusterStoppedError
        if self._host.engine.is_leaving:
            raise LocalProtocolError("this member has left the cluster")
        if value is None and not is_key(key):
            return False
        check_write(key, value or b"")
        return self._replica.write(name + "\0" + key, value, ttl, map_ttl, self.mesh.wall_ms())

    def write(self, name: str, key: str, value: bytes | None, ttl: float, map_ttl: float) -> bool:
        """Call :meth:`put`, and send the write."""
        self._host.own_thread.check()
        had_value = self.put(name, key, value, ttl, map_ttl)
        self.push()
        return had_value

    def changes(self, name: str, prefix: str) -> StateChanges:
        """Watch the keys of a map that start with ``prefix``."""
        self._host.own_thread.check()
        # Later changes are relative to what watchers know, so the first values must be too.
        with self._replica.lock:
            self._replica.collect(self.mesh.wall_ms())
            self.push()
            shown = self._replica.shown.copy()
        changes = self._watchers.add(name, prefix, ())
        for writer, key, value in _list(shown, name, prefix, 0):
            changes.publish(("", key), StateChange(writer, key, value))
        return changes

    def _publish(self, changed: Changed) -> None:
        for slot, (before, after) in changed.items() if self._watchers else ():
            if (value := value_of(after, 0)) != value_of(before, 0):
                name, _, key = slot.partition("\0")
                change = StateChange(writer_of(after or before or b""), key, value)
                self._watchers.deliver(name, ("", key), change)

    async def flush(self) -> None:
        """Wait until each active peer that can hold the maps has the writes made so far.

        Raises:
            PeerUnreachableError: This member is isolated or refused, so peers may run without them.
            LocalProtocolError: A peer has no room for them, or this member has left or stopped.
        """
        host = self._host
        senders = self.mesh.senders.values()
        await host.check_running()
        mark = self.mesh.mark()
        await trio.lowlevel.checkpoint()
        while True:
            if host.engine.is_isolated or Hold.REFUSED in self._readiness:
                raise PeerUnreachableError("the writes are not confirmed: this member is cut off")
            # A member that is still joining does not know all its peers.
            if Hold.JOINING not in self._readiness and all(it.acked >= mark for it in senders):
                break
            await host.check_running()
            if host.engine.is_leaving:
                raise LocalProtocolError("this member has left the cluster")
            await self.mesh.progress.park()
        for each in senders:
            if Report.FULL in each.report:
                raise LocalProtocolError(f"{each.peer} has no room for this member's expiring keys")
