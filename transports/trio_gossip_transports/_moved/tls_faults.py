"""An earlier path. New code imports from ``trio_gossip_transports``."""

from trio_gossip_transports._tls.errors import TLSFault

__all__ = ["TLSFault"]
