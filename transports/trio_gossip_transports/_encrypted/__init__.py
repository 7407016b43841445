"""Shared-key encryption (AES-GCM) over any other transport."""
