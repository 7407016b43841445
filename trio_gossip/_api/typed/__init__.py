"""Typed calls, topics and keys: a layer that turns values into the JSON of the bytes methods."""
