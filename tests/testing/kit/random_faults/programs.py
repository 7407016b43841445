"""Small programs that run on both libraries, and readers of what random faults have done."""

from contextlib import asynccontextmanager
from typing import NamedTuple

import anyio
import pytest
import trio

from trio_gossip import open_member
from trio_gossip.testing import AsyncioNetwork, GossipNetwork

NAMES = ("a", "b", "c")
ON_BOTH = pytest.mark.parametrize("new_network", [GossipNetwork, AsyncioNetwork])
TIMEOUTS = (TimeoutError, trio.TooSlowError)


async def idle(name):
    async with open_member(name, join=NAMES):
        await anyio.sleep_forever()


def ticking(network, seconds=0.25):
    """Return a program that notes a step at a fixed interval."""

    async def main(name):
        async with open_member(name, join=NAMES):
            while True:
                await anyio.sleep(seconds)
                network.note("ticks")

    return main


def asgi_app(lifespan):
    """Return a function that creates an application without routes."""

    async def app(_scope, receive, send):
        await receive()
        async with asynccontextmanager(lifespan)():
            await send({"type": "lifespan.startup.complete"})
            await receive()
        await send({"type": "lifespan.shutdown.complete"})

    return lambda: app


class Action(NamedTuple):
    time: float
    member: str
    text: str


def actions(network):
    """Return what the trace records of faults."""
    return [
        Action(time, member, text)
        for time, kind, member, _, text in network.trace
        if kind == "fault"
    ]


def reported(network):
    """Return the report's lines about the random faults."""
    return "\n".join(fault.text for fault in network._drawn.injected)
