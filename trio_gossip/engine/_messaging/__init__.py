"""Application messages: broadcasts, recovery of missed ones, and direct messages."""
