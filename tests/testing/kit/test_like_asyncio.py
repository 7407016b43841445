"""Programs that work on asyncio's own loop work in the kit."""

import asyncio
import inspect
import sys

import pytest

from trio_gossip import Cluster, open_member
from trio_gossip.testing import AsyncioNetwork

APP = """
from __future__ import annotations
import pickle, typing
from trio_gossip import open_member

class Order:
    item: Item

class Item:
    pass

async def app(scope, receive, send):
    if scope["type"] == "lifespan":
        await receive()
        async with open_member(join=["a"]) as cluster:
            if cluster.local.name == "a":
                cluster.shared.set("item", pickle.dumps(Item()))
            scope["state"]["cluster"] = cluster
            await send({"type": "lifespan.startup.complete"})
            await receive()
        return
    item = pickle.loads(scope["state"]["cluster"].shared.get("item"))
    is_own = type(item) is Item is typing.get_type_hints(Order)["item"]
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": f"{__name__} {is_own}".encode()})
"""


@pytest.mark.long
def test_each_process_finds_its_own_classes_under_the_modules_name(tmp_path, monkeypatch):
    httpx = pytest.importorskip("httpx")
    (tmp_path / "pickling_app.py").write_text(APP)
    monkeypatch.syspath_prepend(tmp_path)
    network = AsyncioNetwork()

    async def main():
        async with (
            network.apps("pickling_app:app", "a", "b") as site,
            httpx.AsyncClient(transport=httpx.ASGITransport(site)) as client,
        ):
            return [(await client.get(f"http://{name}/")).text for name in "ab"]

    assert network.run(main) == ["pickling_app True"] * 2
    assert "pickling_app" not in sys.modules


def test_timers_from_before_the_takeover_fire_in_virtual_time():
    network, fired = AsyncioNetwork(), []

    async def main():
        loop = asyncio.get_running_loop()
        for seconds in (1000, 2000, 3000):
            timer = loop.call_later(seconds, lambda: fired.append(round(loop.time(), -2)))
            if seconds == 1000:
                timer.cancel()
        await network.run_for(2500)
        timer.cancel()
        await network.run_for(1000)

    with network._installed():
        asyncio.run(main())
    assert fired == [2000]


def test_the_loop_takes_asyncios_keyword_arguments():
    async def main():
        loop, events = asyncio.get_running_loop(), [asyncio.Event() for _ in range(4)]
        loop.call_soon(callback=events[0].set)
        loop.call_soon_threadsafe(callback=events[1].set)
        loop.call_at(when=loop.time() + 1, callback=events[2].set)
        loop.call_later(delay=1, callback=events[3].set)
        await loop.create_task(coro=asyncio.wait([asyncio.create_task(e.wait()) for e in events]))
        return await loop.run_in_executor(executor=None, func=int)

    assert AsyncioNetwork().run(main) == 0


@pytest.mark.skipif(sys.version_info < (3, 12), reason="eager tasks need Python 3.12")
def test_programs_start_and_restart_with_eager_tasks():
    network = AsyncioNetwork()

    async def program(name):
        asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
        async with open_member(join=["a"]):
            await asyncio.Event().wait()

    async def main():
        async with network.programs(program, "a", "b"):
            await network.restart("b")
            await network.wait_agreed()
            return network.running

    assert set(network.run(main)) == {"a", "b"}


def test_a_member_on_asyncio_describes_itself_as_a_cluster():
    async def main():
        async with open_member("a") as cluster:
            assert isinstance(cluster, Cluster)
            for name, method in inspect.getmembers(Cluster, inspect.isfunction):
                if not name.startswith("_"):
                    assert hasattr(cluster, name), f"add {name} to _api/blocking/proxies.py"
                    assert inspect.unwrap(getattr(cluster, name)) is inspect.unwrap(method)
                    assert getattr(cluster, name).__doc__ == method.__doc__

    AsyncioNetwork().run(main)
