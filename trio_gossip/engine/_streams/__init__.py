"""The engine's side of stream exchanges: sessions, their limits and their timeouts."""
