"""Small helpers that know nothing of the protocol or of trio."""
