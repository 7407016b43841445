"""Playing a scenario with jobs in a program's own event loop."""

from trio_gossip.testing import AsyncioNetwork

HERE = "127.0.0.1:0"
PATIENCE = 60


def play(main):
    network = AsyncioNetwork(0)
    return network.run(main, network)
