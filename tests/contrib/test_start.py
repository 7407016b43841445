"""A program that takes an adapter's member waits for the cluster's keys. A request does not."""

import asyncio
from contextlib import closing

import pytest
import trio

from trio_gossip import Cluster, PeerUnreachableError
from trio_gossip._runtime.key_gate import KeyGate
from trio_gossip.contrib import _member

socketio = pytest.importorskip("socketio")
pytest.importorskip("channels")

from trio_gossip.contrib.channels import GossipChannelLayer  # noqa: E402 - needs the skips above
from trio_gossip.contrib.socketio import AsyncGossipManager, GossipManager  # noqa: E402 - needs the skips above

pytestmark = [pytest.mark.sockets, pytest.mark.long]


class Layer:
    def __init__(self, **options):
        self.adapter = GossipChannelLayer(**options)

    def request(self):
        asyncio.run(self.adapter.new_channel())

    def start(self):
        return asyncio.run(self.adapter.start())

    def close(self):
        asyncio.run(self.adapter.close())


class AsyncManager(Layer):
    def __init__(self, **options):
        self.adapter = AsyncGossipManager(**options)
        self.server = socketio.AsyncServer(async_mode="asgi", client_manager=self.adapter)

    def request(self):
        asyncio.run(self.adapter.connect("client", "/"))


class Manager:
    def __init__(self, **options):
        self.adapter = GossipManager(**options)
        self.server = socketio.Server(async_mode="threading", client_manager=self.adapter)
        self.start = self.adapter.start
        self.close = self.adapter.close

    def request(self):
        self.adapter.initialize()
        self.adapter.connect("client", "/")


@pytest.fixture(params=[Layer, AsyncManager, Manager])
def site_type(request):
    return request.param


@pytest.fixture(autouse=True)
def slow_seed(seed, monkeypatch):
    """Give the seed a key, and hold up joins until somebody waits beyond a request's limit."""
    seed.shared.set_text("motd", "hello")
    is_awaited = trio.Event()
    join = Cluster.join
    wait_for_keys = KeyGate.wait

    async def join_late(self, seeds):
        await is_awaited.wait()
        return await join(self, seeds)

    async def release_join(self):
        is_awaited.set()
        await wait_for_keys(self)

    monkeypatch.setattr(_member, "REQUEST_SECONDS", 0.01)
    monkeypatch.setattr(Cluster, "join", join_late)
    monkeypatch.setattr(KeyGate, "wait", release_join)


def assert_lacks_keys(member):
    with pytest.raises(PeerUnreachableError, match="has not had the cluster's keys"):
        member.shared.get_text("motd")


def test_the_member_that_start_returns_has_the_keys(site_type, options):
    with closing(site_type(**options)) as site:
        assert site.start().shared.get_text("motd") == "hello"


def test_a_request_does_not_wait_for_the_keys_but_a_later_start_does(site_type, options):
    with closing(site_type(**options)) as site:
        site.request()
        assert_lacks_keys(site.adapter._member.running.cluster)
        assert site.start().shared.get_text("motd") == "hello"


def test_a_given_start_timeout_also_limits_start(site_type, options):
    with closing(site_type(start_timeout=0.01, **options)) as site:
        assert_lacks_keys(site.start())


def test_start_returns_in_the_end_if_the_keys_never_arrive(site_type, options, monkeypatch):
    async def wait_forever(_):
        await trio.sleep_forever()

    monkeypatch.setattr(_member, "START_TIMEOUT", 0.2)
    monkeypatch.setattr(KeyGate, "wait", wait_forever)
    with closing(site_type(**options)) as site:
        assert_lacks_keys(site.start())
