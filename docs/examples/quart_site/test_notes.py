"""Three workers of one host: run ``pytest`` in this directory."""

import httpx


async def test_a_note_outlives_the_worker_that_took_it(gossip_network):
    async with (
        gossip_network.apps("notes:app", "w1", "w2", "w3", host="10.0.0.1") as site,
        httpx.AsyncClient(transport=httpx.ASGITransport(site)) as client,
    ):
        await client.put("http://w1/notes/lunch", content="at noon")

        await gossip_network.crash("w1")
        await gossip_network.cluster_of("w2").wait_member("w1", state="failed")
        await gossip_network.restart("w1")

        response = await client.get("http://w1/notes/lunch")
        assert response.json() == {"text": "at noon"}
