"""The I/O layer: trio tasks that drive one member's sans-IO engine and perform its outputs."""
