"""The decisions of the search for a member's cluster. ``_runtime/finding/`` does its I/O."""
