"""Cluster keys: one key, a ring of keys, and the key file."""
