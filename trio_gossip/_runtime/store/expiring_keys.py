"""The store's table of expiring keys. Versions that do not know it leave it as it is."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from trio_gossip._runtime.store.table import Table
from trio_gossip.services._expiring.rows import bound_of

if TYPE_CHECKING:
    from trio_gossip._runtime.expiring.mesh import Mesh
    from trio_gossip._runtime.store.keeper import Keeper
    from trio_gossip._runtime.store.table import Row

EXPIRING: Final = "expiring"


def add_expiring_keys(mesh: Mesh, keeper: Keeper) -> None:
    """Keep a member's expiring maps in its store."""
    replica = mesh.replica

    def load(rows: list[Row], is_running: bool) -> None:
        now_ms = mesh.wall_ms()
        # Rows whose time is over are loaded too, because dropping them removes them from the file.
        rejected = replica.merge_untrusted((row for _, row in rows), now_ms, is_saved=True)
        # They must not keep other rows out, because the file offers each row only once. If
        # all rows fit, the mesh drops those in its own steps.
        while rejected and replica.due_ms <= now_ms:
            replica.collect(now_ms)
            rejected = replica.merge_untrusted(rejected, now_ms, is_saved=True)
        replica.shortage.record(rejected)  # these stay in the file, for a start with higher limits
        mesh.push()
        if is_running and replica.rows:
            mesh.loaded()

    def remove(slot: str, row: bytes) -> None:
        # While the file cannot be written, removals pile up, so they must not hold their values.
        keeper.backlog.remove(EXPIRING, slot, bound_of(row))

    replica.kept = partial(keeper.backlog.put, EXPIRING)
    replica.dropped = remove
    mesh.is_stored = lambda: keeper.trouble is None
    mesh.save = keeper.save
    keeper.add(Table(EXPIRING, max, load, replica.dump))
