"""A deterministic discrete-event simulator for sans-IO engines, with no trio and no sockets."""
