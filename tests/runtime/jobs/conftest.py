"""A cluster for the tests of jobs."""

import pytest


@pytest.fixture
async def three(gossip_network):
    """Three members, in their order of rank for the key "job"."""
    async with gossip_network.clusters(*"abc") as members:
        yield [gossip_network.cluster_of(each.name) for each in members[0].owners("job", 3)]
