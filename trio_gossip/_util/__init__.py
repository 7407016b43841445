"""Small utilities that are independent of the protocol."""
