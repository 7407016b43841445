"""RPC: calls between members, multiplexed over one connection for each peer."""
