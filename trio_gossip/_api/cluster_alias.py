"""The module behind the released path ``trio_gossip.cluster``, whose names are in two modules.

The imports take every name, because programs also import types such as ``Member`` from that path.
"""

from trio_gossip._api.cluster import *  # noqa: F403
from trio_gossip._api.running import *  # noqa: F403
