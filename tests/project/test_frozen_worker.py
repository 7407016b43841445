"""The manual's web applications go on while one of their workers is frozen."""

import asyncio
import runpy
from contextlib import nullcontext
from functools import partial
from types import SimpleNamespace

import pytest

from tests.project.pages import DOCS
from tests.testing.kit.on_asyncio import on_asyncio

pytestmark = pytest.mark.long


@on_asyncio
async def test_the_shop_writes_reports_while_a_runner_hangs(network):
    pytest.importorskip("fastapi")
    shop = runpy.run_path(str(DOCS / "examples/rolling_deploy/shop.py"))
    database = SimpleNamespace(reports=[], connect_consumer=nullcontext)
    create_app = partial(shop["create_app"], database, "v1")
    async with network.apps(create_app, "web-1", "web-2", "web-3"):
        while len(database.reports) < 2:
            await network.run_for(0.1)
        await asyncio.sleep(1.5)  # into the middle of the next run
        (runner,) = network.cluster_of("web-1").owners("report")
        with network.hang(runner.name):
            await asyncio.sleep(60)
            assert len(database.reports) > 2


async def test_the_write_of_a_note_names_a_frozen_worker_before_it_fails(gossip_network):
    pytest.importorskip("quart_trio")
    httpx = pytest.importorskip("httpx")

    def create_app():
        return runpy.run_path(str(DOCS / "examples/quart_site/notes.py"))["app"]

    async with (
        gossip_network.apps(create_app, "w1", "w2", "w3", host="10.0.0.1") as site,
        httpx.AsyncClient(transport=httpx.ASGITransport(site)) as client,
    ):
        response = await client.put("http://w1/notes/lunch", content="at noon")
        assert response.status_code == 204

        frozen = gossip_network.cluster_of("w3").local.name
        with gossip_network.pause("w3"):
            response = await client.put("http://w1/notes/lunch", content="at one")
        assert response.status_code == 202
        assert response.json() == {"late": [frozen]}
