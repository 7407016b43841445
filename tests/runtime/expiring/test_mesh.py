"""Readiness, flushing and the hand-over of expiring maps, in the kit."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import PeerUnreachableError
from trio_gossip._runtime.readiness import Hold
from trio_gossip.codec._services import EXPIRING_IN_USE, supports
from trio_gossip.services._expiring.channels import Sender

if TYPE_CHECKING:
    from trio_gossip import Cluster, ExpiringMap
    from trio_gossip.testing import GossipNetwork


def keys(member: Cluster) -> ExpiringMap:
    return member.expiring("keys", ttl=3600)


@pytest.mark.long
async def test_nothing_runs_before_the_first_write(gossip_network: GossipNetwork) -> None:
    async with gossip_network.clusters("a", "b") as (a, b):
        await keys(a).flush()
        await trio.sleep(11)
        assert not any(supports(each, EXPIRING_IN_USE) for each in b.members())
        assert not driver_of(a).features.expiring.mesh.senders
        keys(a).set("k", b"v")
        await keys(a).flush()
        assert keys(b).get("k") == b"v"


@pytest.mark.long
async def test_a_member_that_declares_no_map_passes_the_keys_on(
    gossip_network: GossipNetwork,
) -> None:
    async with gossip_network.clusters("a", "agent") as (a, agent):
        changes: list[None] = []
        driver_of(agent).features.readiness.listeners.append(lambda: changes.append(None))
        keys(a).set("k", b"v")
        await a.leave()
        assert not changes
        async with gossip_network.cluster("new", join="agent") as new:
            assert keys(new).get("k") == b"v"


@pytest.mark.long
async def test_a_member_that_wrote_alone_waits_for_its_cluster(
    gossip_network: GossipNetwork,
) -> None:
    async with gossip_network.cluster("a") as a, gossip_network.cluster("b") as b:
        keys(a).set("old", b"v")
        keys(b).set("new", b"v")
        await trio.sleep(1)
        await b.join([gossip_network.address("a")])
        assert keys(b).get("old") == b"v"


@pytest.mark.long
async def test_a_flush_waits_for_a_paused_peer_but_not_a_dead_one(
    gossip_network: GossipNetwork,
) -> None:
    async with gossip_network.clusters("a", "b") as (a, _):
        gossip_network.pause("b")
        keys(a).set("k", b"v")
        with trio.move_on_after(1) as waiting:
            await keys(a).flush()
        assert waiting.cancelled_caught
        await gossip_network.crash("b")
        await keys(a).flush()
        await trio.sleep(20)
        await keys(a).flush()


@pytest.mark.long
async def test_an_isolated_member_cannot_flush(gossip_network: GossipNetwork) -> None:
    async with gossip_network.clusters("a", "b", "c", "d") as (a, *_):
        gossip_network.isolate("a")
        keys(a).set("k", b"v")
        with trio.fail_after(30), pytest.raises(PeerUnreachableError):
            await keys(a).flush()


@pytest.mark.long
@pytest.mark.parametrize(
    ("ahead", "store", "warns"), [(0, None, False), (7200, None, True), (7200, "file", False)]
)
async def test_a_peer_with_a_wrong_clock_is_no_heir(
    gossip_network: GossipNetwork,
    caplog: pytest.LogCaptureFixture,
    ahead: int,
    store: str | None,
    warns: bool,
) -> None:
    async with gossip_network.clusters("a", "b", store=store) as (a, _):
        gossip_network.set_clock("b", ahead)
        keys(a).set("k", b"v")
        await a.leave()
        assert ("has confirmed the expiring keys" in caplog.text) is warns


@pytest.mark.long
async def test_a_write_after_the_first_flush_of_a_drain_is_flushed_too(
    gossip_network: GossipNetwork,
) -> None:
    async with gossip_network.clusters("a", "b") as (a, b):
        await driver_of(a).features.draining.finish_work()
        await driver_of(
            a
        ).features.draining._flush()  # as when a handler takes half of the drain's time
        keys(a).set("k", b"v")
        await driver_of(a).features.draining.drain()
        assert keys(b).get("k") == b"v"


@pytest.mark.long
async def test_a_member_is_not_ready_without_the_keys_until_their_holder_fails(
    gossip_network: GossipNetwork, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Sender, "_send_chunk", lambda _: None)
    async with gossip_network.cluster("a") as a:
        keys(a).set("k", b"v")
        async with gossip_network.cluster("b", join="a") as b:
            await trio.sleep(20)
            assert not driver_of(b).features.readiness.is_ready
            assert "sent the expiring keys: 'a'" in caplog.text
            await gossip_network.crash("a")
            await b.wait_ready()
            assert "continuing without all expiring keys" in caplog.text


@pytest.mark.long
async def test_a_flush_waits_for_the_first_join(gossip_network: GossipNetwork) -> None:
    async with gossip_network.cluster("a") as a, gossip_network.cluster("b") as b:
        gossip_network.pause("a")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(b.join, [gossip_network.address("a")])
            await trio.sleep(0.1)
            keys(b).set("k", b"v")
            gossip_network.resume("a")
            await keys(b).flush()
            assert keys(a).get("k") == b"v"


@pytest.mark.long
async def test_a_refused_member_cannot_flush(gossip_network: GossipNetwork) -> None:
    async with gossip_network.cluster("a") as a:
        driver_of(a).features.readiness.set(Hold.REFUSED, "its key is wrong")
        keys(a).set("k", b"v")
        with pytest.raises(PeerUnreachableError):
            await keys(a).flush()


async def test_a_new_watcher_sees_the_renewal_of_a_key_that_has_just_expired(
    gossip_network: GossipNetwork,
) -> None:
    async with gossip_network.cluster("a") as a:
        keys(a).set("k", b"v", ttl=0.01)
        await trio.sleep(0.05)
        with keys(a).changes() as changes, trio.fail_after(1):
            keys(a).set("k", b"v")
            assert (await anext(changes)).value == b"v"
