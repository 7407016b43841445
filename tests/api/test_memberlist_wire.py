"""Clusters on memberlist's wire protocol, in virtual time."""

from __future__ import annotations

import pytest
import trio

from tests.codec.lzw import compressed
from tests.drivers import driver_of
from trio_gossip import JoinError, LocalProtocolError, MessageReceived, Versions
from trio_gossip._model.addresses import Address
from trio_gossip.codec._memberlist import MemberlistCodec
from trio_gossip.codec.messages import Dead, Record, Suspect, SyncMembers, SyncOpen
from trio_gossip.engine._detector.reachability import CHECK_INTERVAL_MAX

VERSIONS = bytes((1, 5, 2, 0, 0, 0))
SERF = Versions(user_min=2, user_max=5, user=4)
NAMES = [f"10.0.0.{number}" for number in range(1, 6)]


def active(cluster):
    return sorted(member.name for member in cluster.members())


@pytest.mark.long
async def test_a_crashed_member_is_removed_and_rejoins_after_a_restart(gossip_network):
    async with gossip_network.clusters(*NAMES, wire="memberlist") as clusters:
        await gossip_network.crash(NAMES[2])
        await gossip_network.run_for(40)
        assert active(clusters[0]) == [name for name in NAMES if name != NAMES[2]]
        await gossip_network.restart(NAMES[2])
        await gossip_network.wait_agreed()


@pytest.mark.long
async def test_members_may_have_any_names(gossip_network):
    """This protocol does not support host names, so each member also has an IP address."""
    async with gossip_network.clusters("a", "b", "c", wire="memberlist") as (one, _, _):
        assert one.member("b").address == Address("10.0.0.3", 7946)
        with gossip_network.isolate("c"):
            await one.wait_member("c", state="failed")
        await one.wait_member("c")
        await gossip_network.restart("b")
        await gossip_network.wait_agreed()
        assert "ping c" in "\n".join(gossip_network.trace.lines())


@pytest.mark.long
async def test_a_graceful_leave_is_acknowledged_by_all_peers(gossip_network):
    async with gossip_network.clusters(*NAMES, wire="memberlist") as clusters:
        assert await clusters[1].leave() == 4
        assert clusters[0].member(NAMES[1]).state == "left"


@pytest.mark.long
async def test_messages_arrive(gossip_network):
    async with gossip_network.clusters(*NAMES[:2], wire="memberlist") as (one, other):
        with other.events() as events:
            await one.send_reliable(NAMES[1], b"x" * 100_000)
            one.send(NAMES[1], b"short")
            found = [await anext(events) for _ in range(2)]
    assert [len(event.payload) for event in found if type(event) is MessageReceived] == [100_000, 5]


@pytest.mark.long
@pytest.mark.parametrize("kind", [Suspect, Dead])
async def test_a_forged_claim_at_the_maximum_incarnation_removes_no_member(gossip_network, kind):
    forged = MemberlistCodec("x", 300).encode(kind(2**32 - 1, NAMES[2], NAMES[1]))
    async with gossip_network.clusters(*NAMES, wire="memberlist") as clusters:
        for cluster in clusters:
            driver = driver_of(cluster)
            driver.turn(driver.engine.receive_packet, forged, Address(NAMES[1], 7946))
        await gossip_network.run_for(60)
        assert all(active(cluster) == NAMES for cluster in clusters)


@pytest.mark.long
async def test_a_joiner_with_incompatible_versions_gets_the_reason_and_is_not_added(gossip_network):
    async with gossip_network.clusters(*NAMES[:2], wire="memberlist") as clusters:
        with pytest.raises(JoinError, match="user protocol 4"):
            async with gossip_network.cluster(
                NAMES[2], join=NAMES[0], wire="memberlist", versions=SERF
            ):
                pass
        assert active(clusters[0]) == NAMES[:2]


@pytest.mark.long
async def test_a_cancelled_join_leaves_no_pending_command(gossip_network):
    async with (
        gossip_network.clusters(*NAMES[:2], wire="memberlist") as clusters,
        gossip_network.cluster(NAMES[2], wire="memberlist") as alone,
    ):
        for wait in (0.0005, 0.001, 0.0015, 0.002, 0.003, 0.004):
            with trio.move_on_after(wait):
                await alone.join([NAMES[0]])
        assert not driver_of(alone).engine._context.outbox.commands
        await alone.join([NAMES[0]])
        await gossip_network.wait_agreed(*clusters, alone)


def _calls(cluster):
    return {
        "state": lambda: cluster.state,
        "shared": lambda: cluster.shared,
        "keys": lambda: cluster.keys,
        "answers": lambda: cluster.answers("a"),
    }


async def test_features_unsupported_on_memberlists_wire_raise_at_the_call(gossip_network):
    async with gossip_network.clusters(*NAMES[:2], wire="memberlist") as (one, _):
        for call in _calls(one).values():
            with pytest.raises(LocalProtocolError, match="memberlist's wire has no"):
                call()
        for pending in (one.ask(NAMES[1], "a"), one.ask_any("role", "a")):
            with pytest.raises(LocalProtocolError, match="has no questions"):
                await pending
        with pytest.raises(LocalProtocolError, match="has no questions"):
            async with one.ask_all("role", "a"):
                pass
        with pytest.raises(LocalProtocolError, match="empty"):
            await one.send_reliable(NAMES[1], b"")


@pytest.mark.long
async def test_a_job_has_an_owner_that_is_alive(gossip_network):
    async with gossip_network.clusters(*NAMES[:3], wire="memberlist") as clusters:
        (owner,) = clusters[0].owners("job")
        assert [each.owners("job")[0].name for each in clusters] == [owner.name] * 3
        await gossip_network.crash(owner.name)
        other = next(each for each in clusters if each.local.name != owner.name)
        await other.wait_member(owner.name, state="failed")
        (next_owner,) = other.owners("job")
        ran = trio.Event()

        async def work():
            ran.set()

        await gossip_network.cluster_of(next_owner.name).run_while_owner("job", work)
        assert ran.is_set()


@pytest.mark.long
async def test_faults_trigger_no_requests_that_memberlist_does_not_support(gossip_network):
    """On the native protocol, message loss, bad links and pauses trigger extra requests. The
    memberlist codec cannot encode those requests, and would raise.
    """
    async with gossip_network.clusters(*NAMES[:4], wire="memberlist") as clusters:
        gossip_network.set_faults(loss=0.3)
        for number in range(20):
            clusters[0].broadcast(b"%d" % number)
        with gossip_network.pause(NAMES[3]):
            await gossip_network.run_for(20)
        with gossip_network.firewall(source=NAMES[0], target=NAMES[1], streams=True):
            await gossip_network.run_for(3 * CHECK_INTERVAL_MAX)
        assert all(cluster.reached == "unknown" for cluster in clusters)


@pytest.mark.long
async def test_a_compressed_table_is_merged_without_waiting_for_more_data(gossip_network):
    """A Go member sends the whole table in a few kilobytes, with no data after it."""
    count = 1500
    records = [
        Record(f"m{n}", Address(f"10.1.{n // 250}.{n % 250 + 1}", 7946), b"", VERSIONS, 5, 0)
        for n in range(count)
    ]
    codec = MemberlistCodec("go", 300)
    frames = SyncOpen("", records[0].address, joining=True, count=count), SyncMembers(records)
    table = compressed(b"".join(map(codec.encode_frame, frames)))
    async with gossip_network.clusters("a", wire="memberlist") as (cluster,):
        endpoint = gossip_network.transport("go")
        async with await endpoint.open_stream(gossip_network.address("a")) as stream:
            await stream.send_all(table)
            response = await stream.receive_some()
        assert response[:1] == b"\6"
        with cluster.events() as events:
            while len(cluster.members()) <= count:
                await anext(events)
