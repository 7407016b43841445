import pytest

from tests.runtime.finding.site import open_site


@pytest.fixture
async def site(gossip_network):
    """Provide three simulated hosts without workers."""
    async with open_site(gossip_network) as site:
        yield site
