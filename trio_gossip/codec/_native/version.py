"""The version of the native wire format, shared by the packet codec and the frame codec."""

from typing import Final

WIRE_VERSION: Final = 1
"""First item of every packet and frame. A receiver drops and counts data with another version."""
