"""Fixtures for the adapters. Their tests are synchronous, and run asyncio themselves."""

import pytest

from trio_gossip import start_member


@pytest.fixture
def seed():
    with start_member("seed", "127.0.0.1:0") as member:
        yield member


@pytest.fixture
def options(seed):
    return {"bind": "127.0.0.1:0", "join": [str(seed.local.address)]}
