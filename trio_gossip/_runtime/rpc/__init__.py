"""The I/O side of RPC: connections, handler tasks, load balancing and routing."""
