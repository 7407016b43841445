"""A server whose handler computes. Its argument is a JSON object of settings.

It prints its address, and exits when its standard input closes.
"""

import asyncio
import json
import logging
import os
import sys
import threading
import time

import trio

from trio_gossip import open_member, start_member

GRPC = "grpc.aio"
BIND = "127.0.0.1:0"


def compute(seconds):
    """Use CPU time in Python, so that threads compete for the GIL as real handlers do."""
    ends_at = time.thread_time() + seconds
    while time.thread_time() < ends_at:
        sum(range(1000))
    return b"done"


def announce(address):
    print(json.dumps({"address": str(address)}), flush=True)


async def serve_member(handler, limit, sleep):
    async with open_member("server", BIND) as cluster:
        cluster.answers("work", **limit)(handler)
        announce(cluster.local.address)
        await sleep(86_400)


def on_asyncio(seconds, limit):
    async def handler(_):
        return compute(seconds)

    asyncio.run(serve_member(handler, limit, asyncio.sleep))


def on_trio(seconds, limit):
    async def handler(_):
        return compute(seconds)

    trio.run(serve_member, handler, limit, trio.sleep)


def on_trio_with_threads(seconds, limit):
    async def handler(_):
        return await trio.to_thread.run_sync(compute, seconds)

    trio.run(serve_member, handler, limit, trio.sleep)


def on_asyncio_with_threads(seconds, limit):
    async def handler(_):
        return await asyncio.to_thread(compute, seconds)

    asyncio.run(serve_member(handler, limit, asyncio.sleep))


def on_threads(seconds, limit):
    with start_member("server", BIND) as cluster:
        cluster.answers("work", **limit)(lambda _: compute(seconds))
        announce(cluster.local.address)
        threading.Event().wait()


def on_grpc(seconds, limit):
    import grpc

    async def handler(_request, _context):
        return compute(seconds)

    async def serve():
        methods = {"Work": grpc.unary_unary_rpc_method_handler(handler)}
        service = grpc.method_handlers_generic_handler("bench", methods)
        server = grpc.aio.server(handlers=[service], maximum_concurrent_rpcs=limit.get("limit"))
        port = server.add_insecure_port(BIND)
        await server.start()
        announce(f"127.0.0.1:{port}")
        await server.wait_for_termination()

    asyncio.run(serve())


SERVERS = {
    "asyncio": on_asyncio,
    "trio": on_trio,
    "trio.to_thread": on_trio_with_threads,
    "asyncio.to_thread": on_asyncio_with_threads,
    "threads": on_threads,
    GRPC: on_grpc,
}


def exit_at_end_of_input():
    sys.stdin.read()
    os._exit(0)


def main(kind, seconds, limit):
    logging.disable(logging.WARNING)  # an overloaded member rightly warns
    threading.Thread(target=exit_at_end_of_input, daemon=True).start()
    SERVERS[kind](seconds, {"limit": limit} if limit else {})


if __name__ == "__main__":
    main(**json.loads(sys.argv[1]))
