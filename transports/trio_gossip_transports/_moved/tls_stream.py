"""An earlier path. New code imports from ``trio_gossip_transports``."""

from trio_gossip_transports._tls.stream import TLSStream

__all__ = ["TLSStream"]
