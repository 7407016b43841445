"""Adapters that replace a framework's message broker with topics. Each needs a package extra."""
