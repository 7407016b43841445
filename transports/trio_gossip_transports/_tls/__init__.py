"""Mutual TLS over any other transport."""
