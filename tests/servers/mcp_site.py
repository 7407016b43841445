"""The MCP example with authentication, a tool that waits, and the accepting worker in a header."""

import asyncio
import os

import mcp_server
from mcp.server.mcpserver import Context
from mcp_server import router, server
from starlette.datastructures import Headers
from starlette.responses import Response

unprotected = router.app
released = asyncio.Semaphore(0)


@server.tool()
async def hold(context: Context) -> str:
    await context.report_progress(0)
    await released.acquire()
    return str(os.getpid())


@server.tool()
async def release() -> str:
    released.release()
    return "released"


async def authenticate(scope, receive, send):
    is_known = Headers(scope=scope).get("authorization") == "Bearer good"
    await (unprotected if is_known else Response(status_code=401))(scope, receive, send)


router.app = authenticate


async def app(scope, receive, send):
    async def report(message):
        if message["type"] == "lifespan.startup.complete":
            os.write(1, b"ready\n")
        elif message["type"] == "http.response.start":
            message["headers"] = [*message["headers"], (b"accepted-by", b"%d" % os.getpid())]
        await send(message)

    await mcp_server.app(scope, receive, report)
