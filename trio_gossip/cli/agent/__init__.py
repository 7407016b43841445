"""The agent: a member that runs as a process of its own."""
