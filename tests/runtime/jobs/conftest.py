"""A cluster fixture for the tests of jobs."""

import pytest


@pytest.fixture
async def three(gossip_network):
    """Yield three members, ordered by their rank for the key "job"."""
    async with gossip_network.clusters(*"abc") as members:
        yield [gossip_network.cluster_of(each.name) for each in members[0].owners("job", 3)]
