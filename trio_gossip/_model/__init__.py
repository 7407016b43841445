"""Immutable values, errors and settings that every layer shares. No trio."""
