"""The socket transport: UDP and TCP on one port."""
