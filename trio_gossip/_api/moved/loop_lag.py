"""An earlier path. New code imports from ``trio_gossip``."""

from trio_gossip._runtime.loop_lag import LoopLag

__all__ = ["LoopLag"]
