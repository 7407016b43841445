"""Small helpers that know nothing of the protocol. No trio."""
