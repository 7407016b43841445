"""The fixtures of the tests that play a replica's surroundings."""

import pytest

from tests.runtime.replicas.scripted import Holder, Store


@pytest.fixture
async def me(nursery):
    return Holder(nursery)


@pytest.fixture
def store():
    return Store()
