"""Several iterators over one room, and the hints that they cause."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from trio_gossip.services._hints import service


async def test_a_change_that_only_another_iterator_saw_before_it_was_undone_is_not_yielded(
    gossip_network,
):
    async with gossip_network.clusters("a") as (a,):
        slow = a.presence.changes("lobby")
        quick = a.presence.changes("lobby")
        with a.presence.enter("lobby", "ann"):
            await anext(slow)
            with a.presence.enter("lobby", "bob"):
                await anext(quick)
            with trio.move_on_after(0.01):
                pytest.fail(f"received {await anext(slow)} twice")


async def test_an_iterator_may_be_closed_twice_before_its_reader_has_woken(gossip_network):
    found = []

    async def read(lists):
        found.extend([each async for each in lists])

    async with (
        gossip_network.clusters("a") as (a,),
        trio.open_nursery() as nursery,
    ):
        with a.presence.changes("lobby") as lists:
            nursery.start_soon(read, lists)
            await wait_all_tasks_blocked()
            lists.close()
    assert found == [()]


@pytest.mark.long
async def test_only_the_first_watcher_of_a_room_sends_a_hint(gossip_network, monkeypatch):
    hinted = []
    monkeypatch.setattr(service, "round_seconds", lambda _: 20.0)
    monkeypatch.setattr(service.Hints, "send", lambda _, kind, roles: hinted.extend(roles))
    async with gossip_network.clusters("a") as (a,):
        for _ in range(2):  # the room is forgotten with its last iterator
            await trio.sleep(0.01)
            with a.presence.changes("lobby"):
                await trio.sleep(0.01)
                with a.presence.changes("lobby"):
                    await trio.sleep(0.01)
        assert hinted == ["lobby"] * 2
