"""Running a test on the kit for asyncio."""

from trio_gossip.testing import AsyncioNetwork


def on_asyncio(function):
    """Run an async test on asyncio instead of trio, which is this project's default."""

    def test(gossip_seed):
        network = AsyncioNetwork(gossip_seed)
        network.run(function, network)

    test.__name__ = function.__name__
    return test
