"""An earlier path. New code imports from ``trio_gossip``."""

from trio_gossip._api.keys import KeyLike, KeyObject

__all__ = ["KeyLike", "KeyObject"]
