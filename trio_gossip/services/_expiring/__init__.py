"""Expiring maps: their records, a replica, and the connections that replicate it."""
