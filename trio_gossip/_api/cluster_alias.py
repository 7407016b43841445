"""The module behind the released path ``trio_gossip.cluster``, whose names are in two modules.

It takes all their public names, because programs also import types such as ``Member`` from it.
"""

from trio_gossip._api.cluster import *  # noqa: F403
from trio_gossip._api.running import *  # noqa: F403
