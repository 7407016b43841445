"""The agent: a cluster member that runs as a standalone process."""
