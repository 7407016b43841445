"""The MCP example under uvicorn, with the official client and a connection for each request."""

import asyncio
import os
import signal
from contextlib import asynccontextmanager

import pytest

from tests.project.files import ROOT
from tests.project.terminal import PATIENCE, Terminal

pytestmark = [pytest.mark.sockets, pytest.mark.long]

FILES = "docs/examples/mcp_server.py docs/examples/mcp_sessions.py tests/servers/mcp_site.py"
HEADER = "mcp-session-id"
HEADERS = {"authorization": "Bearer good", "accept": "application/json, text/event-stream"}


class Site:
    """The clients' view. The kernel picks a worker for each connection, so checks repeat."""

    def __init__(self, url):
        import httpx2

        self.url = url
        self.responses = []
        self.http = httpx2.AsyncClient(
            headers=HEADERS,
            limits=httpx2.Limits(max_keepalive_connections=0),
            timeout=PATIENCE,
            trust_env=False,
            event_hooks={"response": [self.record]},
        )

    async def record(self, response):
        self.responses.append(response)

    def connect(self, mode):
        from mcp import Client
        from mcp.client.streamable_http import streamable_http_client

        transport = streamable_http_client(
            self.url, http_client=self.http, terminate_on_close=False
        )
        return Client(transport, mode=mode)

    async def count_through(self, workers, client):
        """Call the tool until so many workers have accepted a request, and return the results."""
        self.responses.clear()
        results = set()
        while len({each.headers["accepted-by"] for each in self.responses}) < workers:
            results.update(await asyncio.gather(*(count(client) for _ in range(4))))
        return results

    async def ping(self, session, **headers):
        """Return the statuses with which at least two workers respond."""
        ping, statuses = {"jsonrpc": "2.0", "id": "ping", "method": "ping"}, set()
        while len(dict(statuses)) < 2:
            reply = await self.http.post(self.url, json=ping, headers={HEADER: session, **headers})
            statuses.add((reply.headers["accepted-by"], reply.status_code))
        return {status for _, status in statuses}

    @asynccontextmanager
    async def listen(self, session, owner):
        """Open the session's only GET stream, through another worker than its owner."""
        while True:
            async with self.http.stream("GET", self.url, headers={HEADER: session}) as response:
                assert response.status_code in (200, 409)  # 409 until the last one is closed
                if response.is_success and response.headers["accepted-by"] != owner:
                    yield response
                    return


async def count(client):
    steps = []

    async def note(progress, total, message):
        steps.append(progress)

    result = await client.call_tool("count", {"to": 5}, progress_callback=note)
    assert steps == [1, 2, 3, 4, 5]
    return result.content[0].text


async def add_worker_during_call(site, server):
    """Return the id of a session that has outlasted that, and the process id of its worker."""
    progress = asyncio.Queue()
    async with site.connect("legacy") as client:
        session = site.responses[0].headers[HEADER]
        (result,) = await site.count_through(2, client)
        call = client.call_tool("hold", progress_callback=lambda *step: progress.put(step))
        held = asyncio.create_task(call)
        await progress.get()
        server.process.send_signal(signal.SIGTTIN)
        await asyncio.to_thread(server.expect, "ready")
        assert await site.count_through(3, client) == {result}
        assert not held.done()
        await client.call_tool("release")
        return session, (await held).content[0].text


async def drive(site, server):
    from httpx2 import TransportError

    async with asyncio.timeout(2 * PATIENCE), site.http:
        session, owner = await add_worker_during_call(site, server)
        async with site.connect("auto") as sessionless:
            await count(sessionless)

        assert await site.ping(session) == {200}
        assert await site.ping(session, authorization="Bearer bad") == {401}
        for made_up in ("nonsense", "nobody:1", "%ff" * 300 + ":", session + "0"):
            assert await site.ping(made_up) == {404}
            assert await site.ping(made_up, authorization="Bearer bad") == {401}

        async with site.listen(session, owner):
            pass  # the next one opens only if this disconnect reaches the owner
        async with site.listen(session, owner) as response:
            os.kill(int(owner), signal.SIGKILL)
            with pytest.raises(TransportError, match="incomplete"):
                await response.aread()
        assert await site.ping(session) == {404}
        async with site.connect("legacy") as client:
            await count(client)


def test_every_worker_serves_a_session_until_its_own_worker_is_gone(tmp_path):
    pytest.importorskip("mcp")
    with Terminal(tmp_path) as terminal:
        for path in map(ROOT.joinpath, FILES.split()):
            terminal.save(path.name, path.read_text())
        server = terminal.start("uvicorn mcp_site:app --workers 2 --no-access-log")
        server.expect("ready", "ready")
        assert terminal.curl("curl http://127.0.0.1:8000/mcp")[0] == 401
        asyncio.run(drive(Site(f"http://{terminal.host}:8000/mcp"), server))
