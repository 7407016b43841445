"""Cluster-wide key rotation, coordinated by one member and checked on all before it starts."""
