"""The I/O of RPC: connections, handler tasks, and the choice of a member for a call."""
