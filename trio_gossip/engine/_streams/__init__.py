"""The engine's side of stream exchanges: sessions, their limits and their timeouts.

Outgoing streams have no limit of their own. Their number is bounded by the operations that open
them, each of which has a deadline: commands, probes, checks of a name that has moved to another
address, and periodic push/pull.
"""
