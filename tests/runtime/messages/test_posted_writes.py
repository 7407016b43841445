"""Writes of state that another thread has posted, and whose callbacks the member has yet to run."""

from functools import partial

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.world import World
from trio_gossip import LocalProtocolError
from trio_gossip._runtime.messages.posting import POSTED_WRITES_MAX
from trio_gossip.services._state.store import Store


def post(view, key, value=b"v"):
    """Post a write, and never run its callback. Return whether it was accepted."""
    return view._post(lambda _callback: None, key, value)


def keys(view):
    return [item.key for item in view.items()]


@pytest.fixture
def during_check(monkeypatch):
    """Return a function that has the member act once, just after a writer has found room."""

    def interrupt_with(action):
        has_ample_room = Store.has_ample_room

        def interrupted(*args):
            monkeypatch.undo()
            result = has_ample_room(*args)
            action()
            return result

        monkeypatch.setattr(Store, "has_ample_room", interrupted)

    return interrupt_with


async def test_a_posted_write_loses_to_a_later_write_that_arrives_first(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        gossip_network.set_clock("b", 0.01)  # so that its write is later, in the same instant
        callbacks = []
        assert a.shared._post(callbacks.append, "key", b"earlier")
        b.shared.set("key", b"later")
        await b.confirm()
        callbacks.pop()()
        await a.confirm()
        assert a.shared.get("key") == b.shared.get("key") == b"later"


async def test_a_posted_write_has_the_time_of_its_call(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        assert post(a.shared, "key", b"earlier")
        gossip_network.set_clock("b", 0.01)
        b.shared.set("key", b"later")
        gossip_network.set_clock("a", 0.02)
        await gossip_network.run_for(1)
        assert a.shared.get("key") == b.shared.get("key") == b"later"


async def test_a_posted_write_beats_what_its_member_had_seen(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        gossip_network.set_clock("b", 10)
        b.shared.set("key", b"earlier")
        await b.confirm()
        assert post(a.shared, "key", b"later")
        await gossip_network.run_for(1)
        assert b.shared.get("key") == b"later"


async def test_a_once_only_job_succeeds_only_after_its_posted_writes(gossip_network):
    async def job():
        await trio.sleep(0.123)
        assert post(a.shared, "result")

    async with gossip_network.clusters("a", "b") as (a, b):
        await a.run_once("job", job)
        assert b.shared.get("result") == b"v"


async def test_a_job_hands_its_last_posted_write_to_the_next_runner(gossip_network, monkeypatch):
    seen = []

    async def job(member):
        seen.append(member.shared.get("last"))
        try:
            await trio.sleep_forever()
        finally:
            # Gossip is held back, so that only the handover can bring the write in time.
            monkeypatch.setattr(
                driver_of(member).features.state._spreader, "gossip", lambda *_: None
            )
            assert post(member.shared, "last")

    async def offer(member, scope):
        with scope:
            await member.run_while_owner("job", partial(job, member))

    async with gossip_network.clusters("a", "b") as members, trio.open_nursery() as nursery:
        scopes = {member.local.name: trio.CancelScope() for member in members}
        for member in members:
            nursery.start_soon(offer, member, scopes[member.local.name])
        await gossip_network.run_for(10.123)
        scopes[members[0].owners("job")[0].name].cancel()
        await gossip_network.run_for(10)
        nursery.cancel_scope.cancel()
    assert seen == [None, b"v"]


async def test_a_job_that_moves_to_its_owner_brings_its_last_posted_write(
    gossip_network, monkeypatch
):
    seen = []

    async def job(member):
        seen.append(member.shared.get("last"))
        try:
            await trio.sleep_forever()
        finally:
            monkeypatch.setattr(
                driver_of(member).features.state._spreader, "gossip", lambda *_: None
            )
            assert post(member.shared, "last")

    async with gossip_network.clusters("a", "b") as (a, b), trio.open_nursery() as nursery:
        is_a_owner = a.owners("job")[0].name == "a"
        for member in (b, a) if is_a_owner else (a, b):
            nursery.start_soon(member.run_while_owner, "job", partial(job, member))
            await gossip_network.run_for(30.123)
        nursery.cancel_scope.cancel()
    assert seen == [None, b"v"]


async def test_a_leave_delivers_the_posted_writes_and_refuses_further_ones(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        assert post(a.shared, "before")
        await a.leave()
        assert not post(a.shared, "after")
        with pytest.raises(LocalProtocolError, match="has left"):
            a.shared.set("after", b"v")
        assert keys(a.shared) == keys(b.shared) == ["before"]
        await a.join([])
        assert post(a.shared, "again")


async def test_a_stop_without_a_drain_makes_the_posted_writes(autojump_clock):
    async with trio.open_nursery() as nursery:
        a = await World(nursery).start("a")
        assert post(a.shared, "before")
        nursery.cancel_scope.cancel()
    assert not post(a.shared, "after")
    assert keys(a.shared) == ["before"]


async def test_a_write_is_not_posted_if_a_drain_begins_during_its_checks(
    gossip_network, during_check
):
    async with gossip_network.cluster("a") as a:
        during_check(driver_of(a).features.draining._start)
        assert not post(a.shared, "key")
        assert keys(a.shared) == []
        assert not driver_of(a).features.posted.writes


async def test_a_write_is_not_posted_if_the_map_fills_during_its_checks(
    gossip_network, during_check
):
    async with gossip_network.cluster("a", state_records_max=4) as a:
        during_check(lambda: [a.shared.set(key, b"v") for key in "abcd"])
        assert not post(a.shared, "key")
        await gossip_network.run_for(1)
        assert keys(a.shared) == list("abcd")


async def test_no_write_is_posted_between_the_steps_of_a_deletion(gossip_network):
    async with gossip_network.cluster("a") as a:
        assert post(a.shared, "token")
        assert a.shared.delete("token")
        with driver_of(a).features.posted.writing_alone():
            assert not post(a.shared, "token")
        assert not a.shared.delete("token")


async def test_turns_do_not_let_a_writer_post_more_in_one_pass_of_the_loop(gossip_network):
    async with gossip_network.cluster("a") as a:
        callbacks = []
        for _ in range(POSTED_WRITES_MAX):
            assert a.shared._post(callbacks.append, "key", b"v")
            driver_of(a).make_posted_writes()
        assert not post(a.shared, "key")
        for callback in callbacks:
            callback()
        assert post(a.shared, "key")


async def test_an_interrupted_write_does_not_replace_a_later_one(gossip_network):
    def interrupt(_callback):
        raise KeyboardInterrupt

    async with gossip_network.cluster("a") as a:
        with pytest.raises(KeyboardInterrupt):
            a.shared._post(interrupt, "status", b"running")
        assert a.shared._post(lambda callback: callback(), "status", b"stopped")
        await gossip_network.run_for(1)
        assert a.shared.get("status") == b"stopped"
