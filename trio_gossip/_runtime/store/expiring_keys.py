"""The store's table of expiring keys. Versions that do not know it leave it as it is."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from trio_gossip._runtime.store.table import Table

if TYPE_CHECKING:
    from trio_gossip._runtime.expiring.mesh import Mesh
    from trio_gossip._runtime.store.keeper import Keeper
    from trio_gossip._runtime.store.table import Row

EXPIRING: Final = "expiring"


def add_expiring_keys(mesh: Mesh, keeper: Keeper) -> None:
    """Keep a member's expiring maps in its store."""
    replica = mesh.replica

    def load(rows: list[Row], is_running: bool) -> None:
        # Rows whose time is over are loaded too, because dropping them removes them from the file.
        replica.merge_untrusted((row for _, row in rows), mesh.wall_ms(), is_saved=True)
        mesh.push()
        if is_running and replica.rows:
            mesh.loaded()

    replica.kept = partial(keeper.backlog.put, EXPIRING)
    replica.dropped = partial(keeper.backlog.remove, EXPIRING)
    mesh.is_stored = lambda: keeper.trouble is None
    mesh.save = keeper.save
    keeper.add(Table(EXPIRING, max, load, replica.dump))
