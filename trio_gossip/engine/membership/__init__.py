"""The membership table, with its digest, its ring and its state transitions."""

from trio_gossip.engine.membership._table import Entry, Membership, Tombstone

__all__ = ["Entry", "Membership", "Tombstone"]
