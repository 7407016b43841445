"""An earlier path. New code imports from ``trio_gossip_transports``."""

from trio_gossip_transports._tls.transport import TLSStatistics, TLSTransport

__all__ = ["TLSStatistics", "TLSTransport"]
