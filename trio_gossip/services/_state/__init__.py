"""Replicated key-value state: eventually consistent, and the last writer wins."""
