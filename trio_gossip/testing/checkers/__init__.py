"""Invariant checkers for simulated runs, with one class for each rule."""
