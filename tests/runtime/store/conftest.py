import pytest

from tests.runtime.finding.site import open_site
from tests.runtime.store.absences import remembering


@pytest.fixture
async def site(gossip_network):
    with remembering():
        async with open_site(gossip_network) as site:
            yield site
