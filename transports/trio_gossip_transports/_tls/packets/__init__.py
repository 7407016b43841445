"""Packets over pooled TLS connections, for networks that block UDP."""
