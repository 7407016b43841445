"""The cluster as far as this member knows it: the table, its sums, its circle."""

from trio_gossip.engine.membership._table import Entry, Membership, Tombstone

__all__ = ["Entry", "Membership", "Tombstone"]
