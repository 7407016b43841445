"""An earlier path. New code imports from ``trio_gossip``."""

from trio_gossip._model.failures import Reached

__all__ = ["Reached"]
