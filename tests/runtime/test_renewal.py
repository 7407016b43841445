"""Which events renew a connection, and how soon members work again after an outage."""

import random
from contextlib import ExitStack
from functools import partial

import attrs
import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.drivers import driver_of
from tests.runtime.outages import Traffic, end_a_silence, outage
from tests.runtime.scripted_cluster import ScriptedCluster, hang
from tests.runtime.world import seed_of, until
from tests.services.expiring.peers import Peer
from tests.slow_lines import slow_lines
from trio_gossip import (
    Address,
    Config,
    Gap,
    Member,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberRecovered,
    MemberState,
    MemberSuspected,
    MessageReceived,
    Reason,
)
from trio_gossip._model.failures import Evidence
from trio_gossip._runtime.renewal import CHECKS_AT_ONCE, Renewal
from trio_gossip.services._expiring.channels import Receiver, Sender

PEER = Member("b", Address("b", 1), MemberState.ALIVE, 1, life=1)
SILENT = MemberSuspected(PEER, evidence=Evidence.SILENT)
RECOVERED = MemberRecovered(PEER, reason=Reason.ANSWERED)
UNCONFIRMED = MemberRecovered(PEER, reason=Reason.UNCONFIRMED)
ACCUSED = MemberSuspected(PEER, reason=Reason.ACCUSED, evidence=Evidence.SILENT)
OTHER = attrs.evolve(PEER, name="c")
OTHER_SILENT = MemberSuspected(OTHER, reason=Reason.PROBE_FAILED, evidence=Evidence.SILENT)


class Connected(ScriptedCluster):
    """A member with one connection to ``PEER``, which acks only the pings that the test chooses."""

    reads = 0
    renewals = 0

    def renew(self):
        self.renewals += 1

    def report(self, *events):
        for event in events:
            self.feature(Renewal).member_changed(event)

    @property
    def pings(self):
        return self.peers["b"].pings

    async def ack(self, *pings):
        for ping in pings:
            self.peers["b"].acknowledge(ping)
        await wait_all_tasks_blocked()


@pytest.fixture
async def host(nursery):
    host = await Connected.start(nursery)
    peer = await host.meet("b", life=PEER.life)
    peer.is_silent = True
    with host.driver.silences.watch(PEER, host.renew, lambda: host.reads):
        yield host


@pytest.mark.parametrize(
    ("events", "renewals"),
    [
        ([SILENT], 0),
        ([SILENT, RECOVERED], 1),
        ([MemberSuspected(PEER), RECOVERED], 1),
        ([MemberSuspected(PEER, evidence=Evidence.STALLED), RECOVERED], 0),
        ([SILENT, RECOVERED, MemberSuspected(PEER, evidence=Evidence.STALLED), RECOVERED], 1),
        ([MemberFailed(PEER), MemberJoined(PEER)], 1),
        ([MemberFailed(PEER), MemberJoined(attrs.evolve(PEER, life=2))], 0),
        ([SILENT, MemberFailed(PEER, reason=Reason.RESTARTED), MemberJoined(PEER)], 0),
        ([SILENT, MemberLeft(PEER), MemberJoined(PEER)], 0),
    ],
)
async def test_only_the_response_of_a_silent_process_renews(host, events, renewals):
    host.report(*events)
    assert host.renewals == renewals


async def test_a_connection_that_has_read_or_opened_during_the_silence_is_kept(host):
    host.report(SILENT)
    host.reads += 1
    with host.driver.silences.watch(PEER, host.renew, lambda: 0):
        host.report(RECOVERED)
    assert host.renewals == 0


async def test_a_member_that_has_left_keeps_its_connections(host):
    await host.cluster.leave()
    host.report(SILENT, RECOVERED)
    assert host.renewals == 0


async def test_regained_contact_renews_the_connections_to_all_but_suspects(nursery):
    me = await ScriptedCluster.start(nursery, scan_interval=1)
    peers = [await me.meet(name) for name in "bcd"]
    for peer in peers:
        peer.is_silent = True
    await until(lambda: me.engine.is_isolated)
    renewed = set()
    with ExitStack() as connections:
        for peer in peers:
            renew = partial(renewed.add, peer.name)
            connections.enter_context(me.driver.silences.watch(peer.member, renew))
        me.peers["b"].suspect()
        me.peers["c"].is_silent = False
        me.peers["d"].is_silent = False
        await until(lambda: not me.engine.is_isolated)
    assert renewed == {"c", "d"}


@pytest.mark.long
async def test_an_unconfirmed_suspect_is_pinged_until_it_responds(host):
    host.report(SILENT, UNCONFIRMED, SILENT, UNCONFIRMED)
    await trio.sleep(1)
    assert host.renewals == 0
    await host.ack(host.pings[-1])
    await trio.sleep(5)
    assert (host.renewals, len(host.pings)) == (1, 4)


async def test_the_pings_end_without_a_response(host):
    host.report(SILENT, UNCONFIRMED)
    await trio.sleep(host.config.floor_stalled + 1)
    host.pings.clear()
    await trio.sleep(5)
    assert not host.pings


@pytest.mark.parametrize("event", [ACCUSED, OTHER_SILENT], ids=["hearsay", "other peer"])
@pytest.mark.parametrize(("lost", "renewals"), [(0, 0), (1, 0), (2, 1), (5, 1)])
async def test_lost_pings_renew_but_late_acks_do_not(host, event, lost, renewals):
    host.report(event)
    await trio.sleep(3)
    await host.ack(*host.pings[lost:])
    assert host.renewals == renewals


async def test_the_first_ack_of_a_peer_that_was_found_silent_renews(host):
    host.report(SILENT, UNCONFIRMED)
    await wait_all_tasks_blocked()
    await host.ack(host.pings[0])
    assert host.renewals == 1


@pytest.mark.parametrize(("seconds", "renewals"), [(1, 0), (60, 1)])
async def test_a_refutation_renews_only_after_all_pings_were_lost(host, seconds, renewals):
    host.report(ACCUSED)
    await trio.sleep(seconds)
    host.report(MemberRecovered(PEER, reason=Reason.REFUTED))
    assert host.renewals == renewals


async def test_a_stall_that_is_found_as_the_link_returns_hides_no_outage(host):
    host.report(OTHER_SILENT)
    await trio.sleep(3)
    host.report(MemberSuspected(PEER, evidence=Evidence.STALLED))
    await host.ack(host.pings[-1])
    assert host.renewals == 1


@pytest.mark.parametrize("evidence", [Evidence.STALLED, Evidence.REFUSED])
async def test_a_pause_or_a_crash_puts_no_other_link_in_doubt(host, evidence):
    host.report(MemberSuspected(OTHER, reason=Reason.PROBE_FAILED, evidence=evidence))
    await trio.sleep(1)
    assert not host.pings


@pytest.mark.parametrize(
    "event",
    [
        MemberSuspected(OTHER, reason=Reason.ACCUSED, evidence=Evidence.SILENT),
        MemberFailed(OTHER, reason=Reason.REPORTED, evidence=Evidence.SILENT),
        MemberFailed(OTHER, reason=Reason.SUSPICION_EXPIRED, evidence=Evidence.SILENT),
    ],
)
async def test_a_rumour_or_a_verdict_puts_no_other_link_in_doubt(host, event):
    host.report(event)
    await trio.sleep(1)
    assert not host.pings


async def test_suspicions_soon_after_a_check_share_one_further_check(host):
    host.report(OTHER_SILENT)
    await wait_all_tasks_blocked()
    await host.ack(host.pings.pop())
    for _ in range(8):
        host.report(OTHER_SILENT)
        await trio.sleep(0.25)
    assert not host.pings
    await trio.sleep(0.15)
    await host.ack(host.pings.pop())
    await trio.sleep(60)
    assert not host.pings


@pytest.mark.long
async def test_checks_beyond_the_limit_wait_for_their_turn(host):
    with ExitStack() as connections:
        for name in map(str, range(CHECKS_AT_ONCE)):
            peer = host.add(name)
            peer.is_silent = True
            connections.enter_context(host.driver.silences.watch(peer.member, host.renew))
        host.report(OTHER_SILENT)
        await wait_all_tasks_blocked()
        pinged = [peer for peer in host.peers.values() if peer.pings]
        assert len(pinged) == CHECKS_AT_ONCE
        for peer in pinged:
            peer.acknowledge(peer.pings.pop())
        await trio.sleep(0.15)
        assert sum(len(peer.pings) for peer in host.peers.values()) == 1


async def test_a_hanging_dial_starts_afresh_once_and_then_times_out(nursery):
    me = await ScriptedCluster.start(nursery)
    b = await me.meet("b")
    b.dials = [hang]
    results = []
    me.features.rpc_client.start_call(b.member, "echo", b"", results.append)
    for _ in range(3):
        await wait_all_tasks_blocked()
        end_a_silence(me.driver, b.member)
    await trio.sleep(me.config.stream_timeout + 1)
    assert b.dialled == 2
    assert not results[0].may_have_begun


@pytest.fixture
def far_cluster(world, monkeypatch):
    slow_lines(monkeypatch, backs_off=True)
    world.network.set_faults(latency=0.075)

    async def start(names):
        clusters = [
            await world.start(name, config=Config.wan(name=name, seed=ord(name), incarnation=1000))
            for name in names
        ]
        for cluster in clusters[1:]:
            await cluster.join([seed_of("a")])
        await world.wait_agreed(clusters)
        await trio.sleep(10)  # a cluster that has just formed is slow to suspect
        return clusters

    return start


@pytest.mark.long
@pytest.mark.parametrize(
    ("here", "there", "seconds"),
    [("a", "b", 6.5), ("ab", "cd", 14), ("a", "bcde", 6.5), ("abcde", "fghij", 6.5)],
)
async def test_all_work_resumes_soon(world, nursery, far_cluster, here, there, seconds):
    clusters = await far_cluster(here + there)
    traffic = Traffic(nursery, clusters[0], clusters[-1])
    await trio.sleep(5)
    back_at = await outage(world, here, there, seconds)
    await trio.sleep(4)
    assert max(traffic.delays_after(back_at).values()) < 4


@pytest.mark.long
async def test_only_the_connections_across_a_cut_are_renewed(world):
    clusters = await world.cluster_of("abcdefgh")
    clusters[0].expiring("logins", ttl=600).set("key", b"value")
    await trio.sleep(10)
    senders = driver_of(clusters[0]).features.expiring.mesh.senders
    before = dict(senders)
    await outage(world, "abcd", "efgh", 4)
    await trio.sleep(10)
    assert {name for name in senders if senders[name] is not before[name]} == set("efgh")


@pytest.mark.long
async def test_expiring_writes_in_flight_take_effect_once_and_before_a_flush(
    world, nursery, far_cluster
):
    here, there = (cluster.expiring("logins", ttl=600) for cluster in await far_cluster("ab"))
    keys = [str(number) for number in range(9)]
    seen = []

    async def watch(changes):
        async for change in changes:
            seen.append(change.key)

    nursery.start_soon(watch, there.changes())
    here.set(keys[0], b"value")
    await here.flush()
    nursery.start_soon(outage, world, "a", "b", 7)
    for key in keys[1:]:
        await trio.sleep(0.1)
        here.set(key, b"value")
    await trio.sleep(7)
    assert not await here.flush(timeout=3)
    assert all(there.get(key) == b"value" for key in keys)
    await trio.sleep(20)  # until the old connection would have delivered them
    assert sorted(seen) == keys


@pytest.mark.long
async def test_topics_resume_if_only_the_publisher_has_seen_a_failure(world, nursery, far_cluster):
    a, b = await far_cluster("ab")
    traffic = Traffic(nursery, a, b)
    failures = world.listen([a, b], MemberFailed)
    await trio.sleep(2)
    back_at = await outage(world, "a", "b", 14)
    await trio.sleep(4)
    assert [event.member.name for event in failures] == ["b"]
    assert traffic.delays_after(back_at)["topics"] < 4


@pytest.mark.long
@pytest.mark.history(3)
async def test_a_flapping_link_loses_and_repeats_no_message(
    world, nursery, far_cluster, gossip_seed
):
    rng = random.Random(gossip_seed)
    a, b = await far_cluster("ab")
    traffic = Traffic(nursery, a, b)
    failures = world.listen([b], MemberFailed)
    await trio.sleep(2)
    for _ in range(4):
        await outage(world, "a", "b", rng.uniform(3, 7))
        await trio.sleep(rng.uniform(0.8, 2))
    await trio.sleep(20)
    assert traffic.succeeded["topics"][-1] > trio.current_time() - 1
    # A suspicion can outlast the breaks between outages. The subscriber is then told that the
    # sender is gone, but must still get every message.
    gone = Gap("a", "gone")
    assert traffic.received.count(gone) <= len(failures)
    messages = [item for item in traffic.received if item != gone]
    assert messages == [b"%d" % number for number in range(len(messages))]


@pytest.mark.long
async def test_a_call_in_flight_stays_on_its_connection_and_runs_once(world, far_cluster):
    a, b = await far_cluster("ab")
    served = []

    @b.answers("note")
    async def note(question):
        served.append(question.payload)
        return b""

    async def call(delay, payload):
        await trio.sleep(delay)
        await a.ask("b", "note", payload, timeout=30)

    await call(0, b"before")
    async with trio.open_nursery() as calls:
        calls.start_soon(call, 0.1, b"during")
        await outage(world, "a", "b", 7)
        await call(2, b"after")
    assert served == [b"before", b"after", b"during"]


@pytest.mark.long
@pytest.mark.parametrize("patience", [1, 60], ids=["cancelled", "awaited"])
async def test_no_reliable_message_overtakes_another(world, nursery, far_cluster, patience):
    a, b = await far_cluster("ab")
    received = world.listen([b], MessageReceived)

    async def send_during_outage():
        await trio.sleep(0.1)
        with trio.move_on_after(patience):
            await a.send_reliable("b", b"2")

    await a.send_reliable("b", b"1")
    nursery.start_soon(send_during_outage)
    await outage(world, "a", "b", 7)
    await trio.sleep(2)
    await a.send_reliable("b", b"3")
    assert [message.payload for message in received] == [b"1", b"2", b"3"]


@pytest.mark.long
async def test_a_message_connection_with_nothing_in_flight_is_renewed(world, far_cluster):
    a, b = await far_cluster("ab")
    with b.events():
        await a.send_reliable("b", b"1")
        await outage(world, "a", "b", 7)
        await trio.sleep(2)
        assert driver_of(a).features.sender.open == 0
        with trio.fail_after(2):
            await a.send_reliable("b", b"2")


def test_a_comparison_that_the_peer_starts_is_no_response():
    sender = Sender(Peer("a"), "b")
    receiver = Receiver(Peer("b"), "a")
    receiver.acknowledge()
    receiver.compare()
    sender.receive_data(receiver.data_to_send())
    assert sender.responses == 1
