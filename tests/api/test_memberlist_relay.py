"""Relaying of broadcasts in whole clusters on memberlist's wire protocol, in virtual time."""

from __future__ import annotations

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import MessageReceived
from trio_gossip.engine._messaging import relay

NAMES = [f"10.0.0.{number}" for number in range(1, 7)]


def counts(clusters, name):
    return [driver_of(each).engine.statistics().counters.get(name, 0) for each in clusters]


@pytest.mark.long
@pytest.mark.parametrize("repeats", [False, True], ids=["events unread", "apps rebroadcast"])
async def test_a_broadcast_sent_once_reaches_all_members_and_relaying_stops(
    gossip_network, monkeypatch, repeats
):
    monkeypatch.setattr(relay, "SEEN_SECONDS", 15.0)

    async def repeat(cluster, task_status):
        seen = set()
        with cluster.events() as events:
            task_status.started()
            async for event in events:
                if isinstance(event, MessageReceived) and event.payload not in seen:
                    seen.add(event.payload)
                    cluster.broadcast(event.payload)

    async with (
        gossip_network.clusters(*NAMES, wire="memberlist") as clusters,
        trio.open_nursery() as nursery,
    ):
        for cluster in clusters if repeats else ():
            await nursery.start(repeat, cluster)
        driver = driver_of(clusters[1])
        for size in (0, 10, 1300):  # one copy of each, in the form that a Go member sends
            packet = b"\x08" + bytes(size)
            driver.turn(driver.engine.receive_packet, packet, clusters[0].local.address)
        await gossip_network.run_for(10)
        copies = counts(clusters, "relay_repeated")
        await gossip_network.run_for(2 * relay.SEEN_SECONDS + 10)
        assert counts(clusters, "relay_queued") == [3] * len(NAMES)
        assert counts(clusters, "relay_repeated") == copies
        nursery.cancel_scope.cancel()


async def test_direct_messages_are_not_relayed(gossip_network):
    async with gossip_network.clusters(*NAMES[:3], wire="memberlist") as clusters:
        with clusters[1].events() as events:
            clusters[0].send(NAMES[1], b"datagram")
            assert (await anext(events)).payload == b"datagram"
            await clusters[0].send_reliable(NAMES[1], b"stream")
            assert (await anext(events)).payload == b"stream"
        assert counts(clusters, "relay_queued") == [0, 0, 0]
