"""Setup of a member in one call: sockets, encryption, seeds and signal handling."""
