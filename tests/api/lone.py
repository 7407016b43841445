"""A member without peers on trio or on asyncio, so that one table of calls tests both."""

import asyncio
import inspect
from contextlib import AsyncExitStack

import pytest
import trio
from trio.testing import MockClock

from tests.runtime.world import config_of
from trio_gossip import open_cluster, open_member
from trio_gossip_transports import EncryptedTransport, Key, Keyring, MemoryNetwork

PATIENCE = 60
KEY = Key.generate()

on_each_loop = pytest.mark.parametrize(
    "loop", ["trio", pytest.param("asyncio", marks=pytest.mark.sockets)]
)


def run_alone(loop, main, after_stop=None, **settings):
    """Run ``main`` with the member "a", which has the tag ``role=a``.

    ``after_stop`` then gets the stopped member and the result of ``main``.
    """
    settings = {"tags": {"role": "a"}, "leave_linger": 0.0} | settings
    keyring = None if "wire" in settings else Keyring([KEY])

    async def on_trio():
        await trio.sleep(1000)  # at zero, a deadline and a duration look alike
        transport = MemoryNetwork(seed=0).transport("10.0.0.1")
        if keyring is not None:
            transport = EncryptedTransport(transport, keyring)
        with trio.fail_after(PATIENCE):
            async with transport, open_cluster(config_of("a", **settings), transport) as member:
                result = await main(member)
            if after_stop is not None:
                await after_stop(member, result)

    async def on_asyncio():
        async with asyncio.timeout(PATIENCE):
            async with open_member("a", "127.0.0.1:0", keyring=keyring, **settings) as member:
                result = await main(member)
            if after_stop is not None:
                await after_stop(member, result)

    if loop == "trio":
        trio.run(on_trio, clock=MockClock(autojump_threshold=0))
    else:
        asyncio.run(on_asyncio())


async def forever(*_):
    """Wait until cancelled, on either loop."""
    if trio.lowlevel.in_trio_task():
        await trio.sleep_forever()
    await asyncio.Event().wait()


async def complete(result):
    """Await the result of a method, or pass through its block, and return the final value.

    The value of an async block is the list of its items. A member that is missing from the
    responses of ``ask_all`` raises its error.
    """
    if inspect.isawaitable(result):
        return await result
    async with AsyncExitStack() as stack:
        if not hasattr(result, "__aenter__"):
            return stack.enter_context(result) if hasattr(result, "__enter__") else result
        reader = await stack.enter_async_context(result)
        items = [item async for item in reader]
        for error in getattr(reader, "missing", {}).values():
            raise error
        return items


async def error_of(call, *args, **options):
    """Complete a call, and return its exception, or None if it succeeds."""
    try:
        await complete(call(*args, **options))
    except Exception as error:
        return error
    return None
