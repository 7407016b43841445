"""Assign each key to one cluster member, and reassign keys when the membership changes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from hashlib import blake2b

import trio

from trio_gossip import Cluster, MemberState


def owner(key: str, names: Sequence[str]) -> str | None:
    """Return the member that owns ``key`` by rendezvous hashing, or None if there are no members.

    Equal member lists give the same owner. When a member is removed, only its keys move.
    """
    return max(names, key=lambda name: blake2b(f"{key} {name}".encode()).digest(), default=None)


class Distributor:
    """A worker that processes the keys that this member owns.

    Args:
        cluster: this member.
        keys: all keys; the same on every member.
        work: a function that processes one key until it is cancelled.
    """

    def __init__(
        self, cluster: Cluster, keys: Sequence[str], work: Callable[[str], Awaitable[None]]
    ) -> None:
        self.cluster = cluster
        self.keys = keys
        self.work = work
        self._scopes: dict[str, trio.CancelScope] = {}

    async def run(self) -> None:
        """Work until the cluster stops."""
        with self.cluster.events() as events:
            async with trio.open_nursery() as nursery:
                self._review(nursery)
                async for _ in events:
                    self._review(nursery)
                nursery.cancel_scope.cancel()

    def owned(self) -> list[str]:
        """Return the keys that this member owns, according to its own member list."""
        names = [member.name for member in self.cluster.members()]
        return [key for key in self.keys if owner(key, names) == self.cluster.local.name]

    def _review(self, nursery: trio.Nursery) -> None:
        """Start work on the keys that this member has gained, and cancel it on those it lost."""
        owned = self.owned()
        for key in self.keys:
            if key in owned and key not in self._scopes:
                self._scopes[key] = trio.CancelScope()
                nursery.start_soon(self._hold, key, nursery)
            elif key not in owned and key in self._scopes:
                self._scopes[key].cancel()

    async def _hold(self, key: str, nursery: trio.Nursery) -> None:
        with self._scopes[key]:
            await self.begin(key)
        # Remove the scope only now, so that a regained key waits for the old work to end.
        del self._scopes[key]
        self._review(nursery)

    async def begin(self, key: str) -> None:
        """Work on a key that this member has gained."""
        await self.work(key)


class MajorityDistributor(Distributor):
    """A distributor that works only while it sees more than half of all members.

    Args:
        cluster: this member.
        keys: all keys; the same on every member.
        work: a function that processes one key until it is cancelled.
        size: the intended number of members. The cluster must never have more.
    """

    def __init__(
        self,
        cluster: Cluster,
        keys: Sequence[str],
        work: Callable[[str], Awaitable[None]],
        *,
        size: int,
    ) -> None:
        super().__init__(cluster, keys, work)
        self.size = size

    def owned(self) -> list[str]:
        """Return no keys unless a majority is alive, which at most one side can observe."""
        alive = [each for each in self.cluster.members() if each.state is MemberState.ALIVE]
        return super().owned() if len(alive) * 2 > self.size else []


class CarefulDistributor(MajorityDistributor):
    """A distributor that leaves a key idle for a while rather than risk two workers on it.

    Args:
        cluster: this member.
        keys: all keys; the same on every member.
        work: a function that processes one key until it is cancelled.
        size: the intended number of members. The cluster must never have more.
        hand_over: seconds that a new owner waits before it starts. An isolated member must
            notice its isolation within this time.
    """

    def __init__(
        self,
        cluster: Cluster,
        keys: Sequence[str],
        work: Callable[[str], Awaitable[None]],
        *,
        size: int,
        hand_over: float,
    ) -> None:
        super().__init__(cluster, keys, work, size=size)
        self.hand_over = hand_over

    def owned(self) -> list[str]:
        """Return no keys while isolated, since the others may have declared this member failed."""
        return [] if self.cluster.is_isolated else super().owned()

    async def begin(self, key: str) -> None:
        """Give the previous owner time to stop, then work on the key."""
        await trio.sleep(self.hand_over)
        await self.work(key)
