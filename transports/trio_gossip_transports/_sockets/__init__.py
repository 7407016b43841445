"""UDP and TCP on one port."""
