"""The publish/subscribe protocol. It does no I/O, and its clock is handed in."""
