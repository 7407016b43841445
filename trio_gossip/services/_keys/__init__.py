"""Cluster-wide key rotation, coordinated by one member and applied everywhere or nowhere."""
