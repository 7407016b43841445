"""A cluster fixture for the tests of jobs."""

import pytest


@pytest.fixture
async def three(gossip_network):
    """Yield three members, ordered by their rank for the key "job"."""
    async with gossip_network.clusters(*"abc") as members:
        yield [gossip_network.cluster_of(each.name) for each in members[0].owners("job", 3)]


@pytest.fixture
async def alone(gossip_network):
    """Yield a member without peers, whose patience with jobs is one second."""
    async with gossip_network.clusters("a", job_patience=1) as (member,):
        yield member


@pytest.fixture
async def two(gossip_network, monkeypatch):
    """Yield the owner of the key "job" and another member. No job waits for its owner's call."""
    monkeypatch.setattr("trio_gossip.services._jobs.board.START_SECONDS", 0)
    async with gossip_network.clusters(*"ab", job_patience=1) as members:
        yield [gossip_network.cluster_of(each.name) for each in members[0].owners("job", 2)]
