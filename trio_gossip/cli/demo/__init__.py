"""A demo with local agents: one is killed and restarts, and another leaves gracefully."""
