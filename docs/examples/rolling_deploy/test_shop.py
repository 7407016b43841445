"""A rolling deploy under load: run ``pytest`` in this directory."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial
from itertools import pairwise

import httpx
import pytest
from shop import create_app


class FakeDatabase:
    def __init__(self):
        self.reports = []
        self.consumers = self.most_consumers = 0

    @asynccontextmanager
    async def connect_consumer(self):
        self.consumers += 1
        self.most_consumers = max(self.most_consumers, self.consumers)
        try:
            yield
        finally:
            self.consumers -= 1


@pytest.mark.asyncio
async def test_a_rolling_deploy_loses_nothing(gossip_network):
    database, names, requests = FakeDatabase(), ("web-1", "web-2", "web-3"), []
    old, new = partial(create_app, database, "v1"), partial(create_app, database, "v2")

    async with (
        gossip_network.apps(old, *names) as site,
        httpx.AsyncClient(transport=httpx.ASGITransport(site)) as client,
    ):

        async def send_requests():
            while True:
                host = site.serving[len(requests) % len(site.serving)]
                requests.append(asyncio.create_task(client.get(f"http://{host}/price")))
                await asyncio.sleep(0.2)

        await gossip_network.wait_agreed()
        load = asyncio.create_task(send_requests())
        for name in names:
            await asyncio.sleep(3)
            await gossip_network.terminate(name)
            await gossip_network.restart(name, program=new)
            await gossip_network.wait_agreed()
        await asyncio.sleep(3)
        load.cancel()
        responses = await asyncio.gather(*requests)

        assert {response.status_code for response in responses} == {200}
        assert (responses[0].json(), responses[-1].json()) == ("v1", "v2")
        assert database.consumers == database.most_consumers == 1
        assert {later - earlier for earlier, later in pairwise(database.reports)} == {2}
