"""An in-memory network with reproducible fault injection."""
