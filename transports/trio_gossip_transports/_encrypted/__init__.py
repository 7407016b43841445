"""AES-GCM over any other transport."""
