"""An earlier path. New code imports from ``trio_gossip``."""

from trio_gossip._model.config.changes import ConfigChanges as Changes

__all__ = ["Changes"]
