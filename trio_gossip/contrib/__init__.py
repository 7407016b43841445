"""Adapters that put topics in the place of a framework's message broker. Each needs an extra."""
