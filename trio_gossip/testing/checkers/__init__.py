"""Invariants that every simulated run must keep, each in a class of its own."""
