"""``owners()`` never waits for the member's thread, and a scrape waits once."""

import asyncio
import threading
from contextlib import contextmanager
from functools import partial

import pytest
from prometheus_client import generate_latest

from tests.api.scraping import registered, samples
from tests.drivers import driver_of
from trio_gossip import ClusterStoppedError, open_member, start_member
from trio_gossip._api.blocking.bridge import ThreadBridge
from trio_gossip.engine._claims.refutation import Refutation

pytestmark = [pytest.mark.sockets, pytest.mark.long]

HERE = "127.0.0.1:0"
SOON = 30
RED = {"role": "red"}


@pytest.fixture(params=["threads", "asyncio"])
def with_member(request):
    """Return a function that calls a scene with a member, in the thread that has opened it."""

    def on_threads(scene):
        with start_member("a", HERE, tags=RED) as a:
            scene(a)

    async def on_asyncio(scene):
        async with open_member("a", HERE, tags=RED) as a:
            scene(a)

    if request.param == "threads":
        return on_threads
    return lambda scene: asyncio.run(on_asyncio(scene))


class Hold:
    """A place at which the member's thread stands still while the test runs a block."""

    def __init__(self):
        self._reached = threading.Event()
        self._released = threading.Event()
        self._has_timed_out = False

    def stand_still(self, **_):
        self._reached.set()
        self._has_timed_out = not self._released.wait(SOON)
        return []  # the outputs of a turn

    @contextmanager
    def during(self, member, function):
        member._thread.soon(function)
        assert self._reached.wait(SOON)
        try:
            yield
            assert not self._has_timed_out, "the block has waited for the member's thread"
        finally:
            self._released.set()


@pytest.mark.parametrize("is_in_turn", [False, True])
def test_owners_returns_while_the_members_thread_is_held(with_member, is_in_turn):
    def scene(a):
        local = a.local
        hold = Hold()
        in_turn = partial(driver_of(a).turn, hold.stand_still)
        with hold.during(a, in_turn if is_in_turn else hold.stand_still):
            assert a.owners("key") == [local]
            assert a.owners("key", 2, tag=RED) == [local]
            assert a.owners("key", tag="role=blue") == []
            with pytest.raises(TypeError, match="key must be text"):
                a.owners(b"key")

    with_member(scene)


def test_a_lookup_amid_a_change_is_consistent_and_is_not_kept(with_member, monkeypatch):
    hold = Hold()
    announce = Refutation.announce

    def announce_and_stand_still(*args):
        announce(*args)  # the table has the new tag, but still its old version
        hold.stand_still()

    def roles(a, role):
        return [owner.tags["role"] for owner in a.owners("key", tag={"role": role})]

    def scene(a):
        assert roles(a, "red") == ["red"]
        with monkeypatch.context() as patch:
            patch.setattr(Refutation, "announce", announce_and_stand_still)
            with hold.during(a, partial(a._inside.update_tags, {"role": "blue"})):
                assert roles(a, "red") == ["red"]
        a.statistics()  # waits for the end of the turn
        assert (roles(a, "red"), roles(a, "blue")) == ([], ["blue"])

    with_member(scene)


def test_a_closed_member_names_no_owners():
    with start_member("a", HERE) as a:
        assert a.owners("key") == [a.local]
    with pytest.raises(ClusterStoppedError):
        a.owners("key")


def test_a_scrape_crosses_to_the_members_thread_once(with_member, monkeypatch):
    crossings = []
    soon = ThreadBridge.soon
    scraper = threading.current_thread()

    def counted(bridge, function):
        if threading.current_thread() is scraper:
            crossings.append(function)
        soon(bridge, function)

    def scene(a):
        registry = registered(a)
        with monkeypatch.context() as patch:
            patch.setattr(ThreadBridge, "soon", counted)
            patch.setattr(ThreadBridge, "read", ThreadBridge.call)  # as when each overlaps a turn
            found = samples(generate_latest(registry).decode())
        assert found["members", "alive"] == 1
        assert len(crossings) == 1

    with_member(scene)
