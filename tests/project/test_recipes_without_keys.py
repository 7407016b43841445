"""The manual's recipes on a new worker that lacks the cluster's keys, because DNS is down."""

import asyncio
import runpy

import pytest
import recipes

from tests.project.pages import DOCS
from tests.testing.kit.on_asyncio import on_asyncio
from trio_gossip import CallTimeoutError, PeerUnreachableError, open_member

pytestmark = pytest.mark.long

OLD = "10.1.0.1"
NEW = "10.1.0.2"


@pytest.fixture(autouse=True)
def session_secret(monkeypatch):
    monkeypatch.setattr(recipes, "SESSION_SECRET", "ours")


def begin_outage(network):
    for host in (OLD, NEW):
        network.add_host(host)
    network.set_name("seeds", OLD)
    return network.unresolvable("seeds", temporary=True, source=NEW)


async def worker(name):
    async with open_member(name, join=["seeds"], tags={"role": "worker"}) as cluster:
        recipes.serve_rate_limit(cluster, requests=1, seconds=3600)
        recipes.serve_codes(cluster)
        recipes.serve_rooms(cluster)
        await asyncio.Event().wait()


@on_asyncio
async def test_the_redis_recipes_raise_until_they_can_give_the_right_answer(network):
    outage = begin_outage(network)
    async with network.programs(worker, "old", host=OLD) as (old,):
        await old.wait_ready()
        await recipes.revoke(old, "stolen")
        session_id = await recipes.log_in(old, "ann")
        code = await recipes.issue_code(old, "ann")
        assert await recipes.is_allowed(old, "ann")
        await recipes.make_move(old, "lobby", "e4")

        async with network.programs(worker, "new", host=NEW) as (new,):
            with pytest.raises(PeerUnreachableError, match="DNS"):
                recipes.is_revoked(new, "stolen")
            with pytest.raises(PeerUnreachableError, match="DNS"):
                recipes.get_user(new, session_id)
            with pytest.raises(CallTimeoutError):
                await recipes.is_allowed(new, "ann")
            with pytest.raises(CallTimeoutError):
                await recipes.redeem_code(new, code)
            with pytest.raises(CallTimeoutError):
                await recipes.make_move(new, "lobby", "lost")

            outage.end()
            await new.wait_ready()
            assert recipes.is_revoked(new, "stolen")
            assert recipes.get_user(new, session_id) == "ann"
            assert not await recipes.is_allowed(new, "ann")
            assert await recipes.redeem_code(new, code) == "ann"
            assert await recipes.make_move(new, "lobby", "e5") == ["e4", "e5"]


async def test_the_quart_site_responds_with_503_and_not_with_404(gossip_network, monkeypatch):
    pytest.importorskip("quart_trio")
    httpx = pytest.importorskip("httpx")
    monkeypatch.setenv("TRIO_GOSSIP_JOIN", "seeds")

    def create_app():
        return runpy.run_path(str(DOCS / "examples/quart_site/notes.py"))["app"]

    outage = begin_outage(gossip_network)
    async with (
        gossip_network.apps(create_app, "new", host=NEW) as site,
        httpx.AsyncClient(transport=httpx.ASGITransport(site)) as client,
    ):
        assert (await client.get("http://new/notes/lunch")).status_code == 503
        outage.end()
        await gossip_network.cluster_of("new").wait_ready()
        assert (await client.get("http://new/notes/lunch")).status_code == 404
