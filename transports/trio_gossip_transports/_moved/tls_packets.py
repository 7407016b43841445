"""An earlier path. New code imports from ``trio_gossip_transports``."""

from trio_gossip_transports._tls.packets.pool import TLSPacketStatistics

__all__ = ["TLSPacketStatistics"]
