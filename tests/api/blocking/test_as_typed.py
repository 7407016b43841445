"""Frameworks, mocks and Python's own errors see the API as it is typed, on every event loop."""

import asyncio
import inspect
from functools import partial
from unittest import mock

import pytest
import trio
from starlette.background import BackgroundTask

from trio_gossip import Cluster, ClusterKeys, open_member, start_member

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"


async def with_member(check):
    async with open_member("a", HERE) as cluster:

        @cluster.answers_json("note")
        async def note(value):
            cluster.shared.set_json("note", value)

        await check(cluster)


def test_exactly_the_async_methods_are_coroutine_functions_on_asyncio():
    async def check(cluster):
        for public, proxy in ((Cluster, cluster), (ClusterKeys, cluster.keys)):
            for name, method in inspect.getmembers(public, inspect.isfunction):
                if not name.startswith("_"):
                    assert hasattr(proxy, name), f"add {name} to _api/blocking/proxies.py"
                    is_async = inspect.iscoroutinefunction(getattr(proxy, name))
                    assert is_async == inspect.iscoroutinefunction(method), name

    asyncio.run(with_member(check))


def test_a_background_task_of_starlette_makes_its_call():
    async def check(cluster):
        await BackgroundTask(partial(cluster.ask_json, "a"), "note", 7)()
        assert cluster.shared.get_json("note") == 7

    asyncio.run(with_member(check))


@pytest.mark.long
def test_an_autospec_is_awaitable_and_checks_its_arguments():
    async def check(cluster):
        for ask in (mock.create_autospec(cluster).ask_json, mock.create_autospec(cluster.ask_json)):
            await ask("a", "note")
            ask.assert_awaited_once_with("a", "note")
            with pytest.raises(TypeError):
                await ask("a", "note", timout=1)

    asyncio.run(with_member(check))


def test_a_value_may_change_between_the_call_and_its_await_on_asyncio():
    async def check(cluster):
        batch = [1, 2]
        task = asyncio.create_task(cluster.ask_json("a", "note", batch))
        batch.clear()
        await task
        assert cluster.shared.get_json("note") == [1, 2]

    asyncio.run(with_member(check))


@pytest.mark.parametrize(
    "run", [trio.run, lambda main: asyncio.run(main())], ids=["trio", "asyncio"]
)
def test_a_block_can_be_made_before_its_event_loop(run):
    block = open_member("a", HERE)

    async def main():
        async with block as cluster:
            return (await cluster.wait_member("a")).name

    assert run(main) == "a"


def test_a_wrong_keyword_fails_before_the_block_is_entered():
    with pytest.raises(TypeError, match="jion"):
        open_member("a", HERE, jion=[])


@pytest.mark.parametrize("loop", ["trio", "asyncio", "threads"])
def test_errors_name_public_classes(loop):
    async def check(cluster):
        for name, method in {
            "Cluster": cluster.ask,
            "ClusterShared": cluster.shared.set_json,
            "ClusterState": cluster.state.set,
            "ClusterPresence": cluster.presence.enter,
        }.items():
            with pytest.raises(TypeError, match=rf"^(Blocking)?{name}\.{method.__name__}\(\) miss"):
                method()
            with pytest.raises(AttributeError, match=f"^'(Blocking)?{name}' object"):
                _ = method.__self__.nothing

    if loop == "trio":
        trio.run(with_member, check)
    elif loop == "asyncio":
        asyncio.run(with_member(check))
    else:
        with start_member("a", HERE) as cluster:
            trio.run(check, cluster)
