"""The broadcast queue: the order, retransmit limit and pace of gossiped updates."""
