"""The tasks behind ``cluster.expiring``."""
