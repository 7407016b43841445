"""Builds a member in one call: sockets, keys, a cluster, seeds, signals."""
