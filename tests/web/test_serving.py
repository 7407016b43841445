"""Serving the status page from a user's program with one call, also when the port is taken."""

import asyncio
import json
import math
import socket
import sys

import pytest
import trio

from trio_gossip import open_member, start_member
from trio_gossip._control.page_token import PageToken
from trio_gossip.web import serve_page
from trio_gossip.web._serve import BIND_RETRY_SECONDS

HERE = "127.0.0.1:0"


async def read(page, path):
    """Fetch ``path`` from the page's server, with this user's token."""
    host, port = page.split("/")[2].split(":")
    async with await trio.open_tcp_stream(host, int(port)) as stream:
        headers = f"Host: {host}\r\nAuthorization: Bearer {PageToken.load().text}"
        await stream.send_all(f"GET /{path} HTTP/1.1\r\n{headers}\r\n\r\n".encode())
        head, _, body = b"".join([bytes(part) async for part in stream]).partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 200 ")
    return json.loads(body)


@pytest.mark.long
@pytest.mark.sockets
async def test_serve_page_retries_until_the_address_is_free(gossip_network, caplog):
    taken = socket.create_server(("127.0.0.1", 0))
    http = "{}:{}".format(*taken.getsockname())
    async with gossip_network.clusters("a", cluster="shop") as (a,), serve_page(a, http) as page:
        assert page == f"http://{http}/"
        await gossip_network.run_for(4 * BIND_RETRY_SECONDS)
        assert caplog.text.count(f"{http} is in use") == 1
        taken.close()
        await gossip_network.run_for(2 * BIND_RETRY_SECONDS)
        trio.lowlevel.current_clock().autojump_threshold = math.inf  # the browser is real
        response = await read(page, "members")
        assert (response["cluster"], response["local"]) == ("shop", "a")


@pytest.fixture
def page(caplog):
    """Provide a function that returns the most recently logged address of the page."""
    caplog.set_level("INFO")
    return lambda: caplog.text.rpartition("the live page is at ")[2].split()[0]


@pytest.mark.sockets
async def test_open_member_serves_the_page_until_it_exits(page):
    async with open_member("a", HERE, http=HERE):
        assert (await read(page(), "members"))["local"] == "a"
    with pytest.raises(OSError, match="connect"):
        await read(page(), "members")


@pytest.mark.long
@pytest.mark.sockets
def test_start_member_serves_the_page(page):
    with start_member("a", HERE, http=HERE) as a:
        assert trio.run(read, page(), "members")["local"] == "a"
        with pytest.raises(TypeError, match="pass http="):
            trio.run(serve_page(a, HERE).__aenter__)


@pytest.mark.long
@pytest.mark.sockets
def test_open_member_serves_the_page_under_asyncio(page):
    async def main():
        async with open_member("a", HERE, http=HERE):
            assert (await asyncio.to_thread(trio.run, read, page(), "members"))["local"] == "a"

    asyncio.run(main())


@pytest.mark.parametrize(
    ("http", "error", "text"),
    [
        ("0.0.0.0:0", ValueError, "set TRIO_GOSSIP_HTTP_TOKEN"),
        ("somewhere", ValueError, "somewhere:7980: use the IP address of an interface"),
        (8080, TypeError, "an address must be a string like 'HOST:PORT', not 8080"),
        ("[::1%none]:0", OSError, "::1%none"),
    ],
)
async def test_serve_page_raises_for_an_unusable_address(http, error, text, gossip_network):
    async with gossip_network.clusters("a") as (a,):
        with pytest.raises(error, match=text):
            async with serve_page(a, http):
                raise AssertionError("serve_page must raise before the block runs")


@pytest.mark.long
async def test_without_the_extra_the_error_says_what_to_install(monkeypatch):
    for name in [each for each in sys.modules if each.startswith("trio_gossip.web")]:
        monkeypatch.delitem(sys.modules, name)
    monkeypatch.setitem(sys.modules, "h11", None)
    with pytest.raises(ModuleNotFoundError, match=r"h11 is not installed: .* the 'web' extra"):
        async with open_member("a", HERE, http=HERE):
            raise AssertionError("open_member must raise before the block runs")
