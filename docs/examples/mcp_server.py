"""A stateful MCP server for several workers."""

from contextlib import asynccontextmanager

from mcp.server.mcpserver import Context, MCPServer
from mcp.server.transport_security import RequestBodyLimitMiddleware
from mcp_sessions import SessionRouter
from starlette.applications import Starlette

from trio_gossip import open_member

server = MCPServer("counter")
router = SessionRouter(server.streamable_http_app(host="127.0.0.1"))


@server.tool()
async def count(to: int, context: Context) -> str:
    for number in range(1, to + 1):
        await context.report_progress(number, to)
    return f"counted on {router.cluster.local.name}"


@asynccontextmanager
async def lifespan(_):
    async with (
        server.session_manager.run(),
        open_member(bind="127.0.0.1", cluster="mcp", env=True) as cluster,
    ):
        router.attach(cluster)
        yield


app = Starlette(lifespan=lifespan)
app.mount("/", RequestBodyLimitMiddleware(router, 4 * 2**20))  # the router reads whole bodies
