"""The asyncio adapters on a member that the program has opened."""

import asyncio
import os
from contextlib import AsyncExitStack

import pytest

from trio_gossip import BlockingCluster, ClusterStoppedError, LocalProtocolError, open_member
from trio_gossip.contrib import _member

pytestmark = [pytest.mark.sockets, pytest.mark.long]


def run(test):
    async def within_time():
        async with asyncio.timeout(60), AsyncExitStack() as exits:
            await test(exits)

    asyncio.run(within_time())


def new_member(**options):
    return open_member(bind="127.0.0.1:0", **options)


class SocketIO:
    """A server with one client, which gets what any server sends."""

    def __init__(self, scope="a", **options):
        socketio = pytest.importorskip("socketio")
        from trio_gossip.contrib.socketio import AsyncGossipManager

        self.adapter = AsyncGossipManager(scope, bind="127.0.0.1:0", **options)
        self.server = socketio.AsyncServer(async_mode="asgi", client_manager=self.adapter)
        self.packets = asyncio.Queue()
        self.server.eio.send_packet = lambda _, packet: self.packets.put(packet.data)

    async def listen(self):
        await self.adapter.connect("client", "/")

    async def send(self):
        await self.server.emit("news")

    async def receive(self):
        assert await self.packets.get() == '2["news"]'

    async def wait_until_deaf(self):
        await self.adapter.thread


class Channels:
    """A layer with one channel, which gets what any layer sends."""

    def __init__(self, scope="a"):
        pytest.importorskip("channels")
        from trio_gossip.contrib.channels import GossipChannelLayer

        self.adapter = GossipChannelLayer(prefix=scope, bind="127.0.0.1:0")

    async def listen(self):
        channel = await self.adapter.new_channel()
        await self.adapter.group_add("all", channel)
        self.receiving = asyncio.create_task(self.adapter.receive(channel))

    async def send(self):
        await self.adapter.group_send("all", {"type": "news"})

    async def receive(self):
        assert await self.receiving == {"type": "news"}

    async def wait_until_deaf(self):
        with pytest.raises(ClusterStoppedError):
            await self.receiving


@pytest.fixture(params=[SocketIO, Channels])
def new_site(request):
    return request.param


@pytest.fixture
def no_own_member(monkeypatch):
    monkeypatch.setattr(_member, "start_member", lambda **_: pytest.fail("a second member"))


def test_close_delivers_and_leaves_the_member_running(new_site, no_own_member):
    async def test(exits):
        first = await exits.enter_async_context(new_member())
        second = await exits.enter_async_context(new_member(join=[str(first.local.address)]))
        sender, receiver = new_site(), new_site()
        await receiver.adapter.start(first)
        await receiver.listen()
        view = await sender.adapter.start(second)
        assert isinstance(view, BlockingCluster)
        assert view.local.name == second.local.name
        await second.wait_member(first.local.name)
        await sender.send()
        await sender.adapter.close()
        assert first.statistics().engine.counters["topic_delivered"] == 1
        await receiver.receive()
        await second.ping(first.local.name)

    run(test)


def test_a_closed_adapter_unsubscribes_and_raises_until_it_is_lent_a_member(
    new_site, no_own_member
):
    async def test(exits):
        cluster = await exits.enter_async_context(new_member())
        site = new_site()
        await site.adapter.start(cluster)
        await site.listen()
        await asyncio.sleep(0)  # the reader begins to wait
        await site.adapter.close()
        await site.wait_until_deaf()
        with pytest.raises(ClusterStoppedError, match="lent"):
            await site.send()
        await site.adapter.start(cluster)
        await site.send()

    run(test)


def test_an_adapter_starts_no_member_after_the_lent_one_has_stopped(new_site, no_own_member):
    async def test(exits):
        site = new_site()
        async with new_member() as cluster:
            await site.adapter.start(cluster)
        for use in (site.send, site.listen, site.adapter.start):
            with pytest.raises(ClusterStoppedError, match="lent"):
                await use()
        with pytest.raises(ClusterStoppedError, match="cannot lend"):
            await site.adapter.start(cluster)
        await site.adapter.start(await exits.enter_async_context(new_member()))
        await site.send()

    run(test)


def test_a_forked_child_starts_no_member_in_place_of_the_lent_one(seed, no_own_member, monkeypatch):
    member = _member.ProcessMember({})
    member.borrow(seed)
    child = os.getpid() + 1
    with monkeypatch.context() as patch:
        patch.setattr(_member, "os", type("os", (), {"getpid": lambda: child}))
        with pytest.raises(ClusterStoppedError, match="parent"):
            member.start()
    member.close()


def test_lending_raises_while_the_adapter_has_its_own_member(new_site, seed):
    async def test(exits):
        adapter = new_site().adapter
        exits.push_async_callback(adapter.close)
        own = await adapter.start()
        with pytest.raises(LocalProtocolError, match="its own member"):
            await adapter.start(seed)
        assert await adapter.start() is own

    run(test)


def test_an_adapter_has_one_member_and_a_member_one_adapter_for_its_topics(new_site, seed):
    async def test(exits):
        cluster = await exits.enter_async_context(new_member())
        adapter = new_site().adapter
        view = await adapter.start(cluster)
        assert await adapter.start(cluster) is view
        with pytest.raises(LocalProtocolError, match="already uses"):
            await adapter.start(seed)
        with pytest.raises(LocalProtocolError, match=r"already has an adapter with \w+='a'"):
            await new_site().adapter.start(cluster)
        await new_site("b").adapter.start(cluster)
        await adapter.close()
        await new_site().adapter.start(cluster)

    run(test)


def test_a_view_blocks_and_cannot_close_its_member():
    async def test(exits):
        cluster = await exits.enter_async_context(new_member())
        with BlockingCluster.view_of(cluster) as view:
            assert await asyncio.to_thread(view.flush_topics) == ()
        for each in (view, view.within(5)):
            with pytest.raises(LocalProtocolError, match="cannot close"):
                each.close()
        await cluster.flush_topics()

    run(test)


async def test_a_member_on_trio_has_no_blocking_view():
    async with new_member() as cluster:
        with pytest.raises(TypeError, match="on asyncio"):
            BlockingCluster.view_of(cluster)


@pytest.mark.parametrize("start", ["in this loop", "in an earlier loop", "never"])
def test_a_worker_without_clients_hears_acknowledgements(start, options):
    asker, host = SocketIO(join=options["join"]), SocketIO(join=options["join"])
    if start == "in an earlier loop":
        asyncio.run(asker.adapter.start())

    async def test(exits):
        for site in (asker, host):
            exits.push_async_callback(site.adapter.close)
        sid = await host.adapter.connect("client", "/")
        if start == "in this loop":
            await asker.adapter.start()
            assert not asker.adapter.thread.done()
        host.server._send_packet = lambda _, packet: host.packets.put(packet)
        calling = asyncio.create_task(asker.server.call("sure?", to=sid))
        question = await host.packets.get()
        await host.adapter.trigger_callback(sid, question.id, ["yes"])
        assert await calling == "yes"

    run(test)


def test_an_adapters_wait_at_the_stop_of_its_loop_logs_no_warning(caplog):
    async def send():
        cluster = await exits.enter_async_context(new_member())
        await site.adapter.start(cluster)
        await site.adapter.emit("price", 3)

    site = SocketIO()
    exits = AsyncExitStack()
    with asyncio.Runner() as runner:
        runner.run(send())  # the loop stops while the member is running
        runner.run(exits.aclose())
    assert "holds up" not in caplog.text
