"""An earlier path. New code imports from ``trio_gossip``."""

from trio_gossip._util.histogram import Histogram

__all__ = ["Histogram"]
