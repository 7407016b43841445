"""An earlier path. New code imports from ``trio_gossip_transports``."""

from trio_gossip_transports._keyring.keyring import KeyringSnapshot, Retired

__all__ = ["KeyringSnapshot", "Retired"]
