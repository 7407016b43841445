"""The real member "a", and its scripted peers."""

import pytest

from tests.runtime.scripted_cluster import ScriptedCluster


@pytest.fixture
async def me(nursery):
    return await ScriptedCluster.start(nursery, "a", message_bytes_max=50_000)


@pytest.fixture
async def b(me):
    return await me.meet("b")


@pytest.fixture
async def c(me):
    return await me.meet("c")


@pytest.fixture
def client(me):
    return me.features.rpc_client


@pytest.fixture
def server(me):
    return me.features.rpc_server
