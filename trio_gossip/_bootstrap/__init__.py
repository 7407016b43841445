"""The setup of a member in one call: sockets, keys, the cluster, seeds and signals."""
