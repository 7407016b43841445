"""An earlier path. New code imports from ``trio_gossip_transports``."""

from trio_gossip_transports._tls.contexts import tls_contexts

__all__ = ["tls_contexts"]
