"""Membership updates (alive, suspect, dead): which are accepted, and what they change."""
