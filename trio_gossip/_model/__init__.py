"""Immutable values, errors and settings that every layer shares, without trio."""
