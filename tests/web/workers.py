"""Workers that share one HTTP address."""

import json
from contextlib import asynccontextmanager

import pytest
import trio
from prometheus_client.parser import text_string_to_metric_families

from trio_gossip import Config, open_cluster
from trio_gossip._control.page_token import PageToken
from trio_gossip._model.addresses import parse_address
from trio_gossip.web import _workers, serve_page
from trio_gossip.web._workers import Identity, Workers
from trio_gossip_transports import MemoryNetwork

TOKEN = "0123456789abcdef"


@pytest.fixture(autouse=True)
def _settings(monkeypatch):
    monkeypatch.setenv("TRIO_GOSSIP_HTTP_TOKEN", TOKEN)
    monkeypatch.setattr(_workers, "SCRAPE_SECONDS", 60)  # for a busy machine
    monkeypatch.setattr(_workers, "SILENCE_SECONDS", 600)
    monkeypatch.setattr(_workers, "HEARTBEAT_SECONDS", 300)


@asynccontextmanager
async def worker(name, http="127.0.0.1:0"):
    async with (
        MemoryNetwork().transport("host") as transport,
        open_cluster(Config.local(name=name, cluster="shop"), transport) as cluster,
        serve_page(cluster, http) as page,
    ):
        yield page.split("/")[2]


async def scrape(http, metric="worker_up"):
    """Return a metric's value for each member."""
    async with await trio.open_tcp_stream(*parse_address(http)) as stream:
        request = f"GET /metrics HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {TOKEN}\r\n\r\n"
        await stream.send_all(request.encode())
        response = b"".join([bytes(part) async for part in stream])
    families = list(text_string_to_metric_families(response.partition(b"\r\n\r\n")[2].decode()))
    assert len({each.name for each in families}) == len(families)
    (family,) = (each for each in families if each.name == f"trio_gossip_{metric}")
    return {each.labels["member"]: each.value for each in family.samples}


async def wait_for(http, expected):
    with trio.fail_after(60):
        while True:
            try:
                with trio.move_on_after(3):  # the serving process may be frozen
                    if await scrape(http) == expected:
                        return
            except (OSError, ValueError, trio.BrokenResourceError):  # nobody serves at the moment
                pass
            await trio.sleep(0.05)


def request_of(claim, token=TOKEN):
    proof = Workers(Identity("", ""), PageToken(token))._proof(b"worker", claim)
    return _workers._REQUEST % (claim, proof)


async def attach(stack, http, name="other", token=TOKEN, claim=None):
    """Attach as a process that the test controls; return its stream and the response's status."""
    stream = await stack.enter_async_context(await trio.open_tcp_stream(*parse_address(http)))
    await stream.send_all(request_of(claim or json.dumps(["shop", name, ""]).encode(), token))
    return stream, int((await stream.receive_some()).split()[1])
