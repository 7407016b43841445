"""Clusters on Serf's wire protocol, in virtual time. Members are named after their addresses."""

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import (
    BroadcastRateError,
    LocalProtocolError,
    MessageReceived,
    PeerUnreachableError,
    QuestionRefusedError,
)
from trio_gossip._runtime.rpc.serf import _Batch, _QueryCall
from trio_gossip._util.messagepack import write_map
from trio_gossip.codec._services import SERF_SERVICE
from trio_gossip.services._serf.wire import LEAVE

NAMES = [f"10.0.0.{number}" for number in range(1, 5)]


@pytest.fixture
async def clusters(gossip_network):
    async with gossip_network.clusters(*NAMES, wire="serf") as clusters:
        yield clusters


async def handler(question):
    return question.payload + question.sender.encode()[-1:]


@pytest.mark.long
async def test_a_member_has_the_versions_and_tag_encoding_of_a_serf_agent(clusters):
    assert clusters[0].member(NAMES[1]).versions == bytes((1, 5, 2, 2, 5, 4))
    assert clusters[0].member(NAMES[1]).meta == b"\xff\x80", "no tags must encode as an empty map"
    clusters[1].update_tags({"role": "web"})
    clusters[1].update_tags({"role": None})
    assert clusters[1].local.meta == b"\xff\x80"


@pytest.mark.long
async def test_events_reach_every_other_member_once(gossip_network, clusters):
    with clusters[1].events() as events, clusters[0].events() as own:
        clusters[0].broadcast(b"now", name="deploy")
        clusters[0].broadcast(b"plain")
        await gossip_network.run_for(30)
        clusters[1].broadcast(b"last")
        found = [await anext(events) for _ in range(2)]
        assert found == [MessageReceived("", b"now", name="deploy"), MessageReceived("", b"plain")]
        assert await anext(own) == MessageReceived("", b"last")


@pytest.mark.long
async def test_the_trace_describes_serf_messages(gossip_network, clusters):
    clusters[1].answers("load")(handler)
    clusters[0].broadcast(b"now", name="deploy")
    await clusters[0].ask(NAMES[1], "load")
    await clusters[1].leave()
    trace = "\n".join(gossip_network.trace.lines())
    for phrase in (
        "joins at",
        "leaves at",
        "event deploy at 1",
        "query load of",
        "receipt of",
        "answer of",
    ):
        assert phrase in trace


@pytest.mark.long
async def test_ask_ask_all_and_ask_any_return_responses(clusters):
    for cluster in clusters[:3]:
        cluster.answers("load")(handler)
    clusters[1].update_tags({"role": "web"})
    one = clusters[0]
    assert await one.ask(NAMES[1], "load", b"a") == b"a1"
    assert await one.ask(NAMES[0], "load", b"b") == b"b1"
    async with one.ask_all({}, "load", b"c") as replies:
        assert sorted([reply async for reply in replies]) == [(name, b"c1") for name in NAMES[:3]]
    assert list(replies.missing) == [NAMES[3]]
    while not clusters[0].members(tag="role=web"):
        await trio.sleep(0.1)
    assert await one.ask_any("role=web", "load", b"d", wait=True) == b"d1"


@pytest.mark.long
async def test_identical_concurrent_calls_share_one_query(clusters):
    clusters[0].answers("load")(handler)
    clock = driver_of(clusters[1]).engine._components.requests.find(SERF_SERVICE).queries._clock
    before = clock.time
    async with clusters[1].ask_all({}, "load") as replies:
        assert await anext(replies)
    assert clock.time == before + 1


@pytest.mark.long
async def test_responses_arrive_despite_packet_loss(gossip_network, clusters):
    clusters[1].answers("load")(handler)
    gossip_network.set_faults(loss=0.05)
    for _ in range(100):
        assert await clusters[0].ask(NAMES[1], "load", b"a") == b"a1"


def test_a_query_ack_after_the_response_does_not_overwrite_the_response():
    batch, call = _Batch(), _QueryCall()
    batch.calls["a"] = call
    batch.on_response("a", b"answer")
    batch.on_response("a", None)
    assert call.answer == b"answer"


@pytest.mark.long
async def test_a_query_timeout_follows_the_callers_deadline(gossip_network, clusters):
    @clusters[1].answers("slow")
    async def slow(question):
        await trio.sleep(20)
        return b"done"

    with pytest.raises(PeerUnreachableError, match="received the query"):
        await clusters[0].ask(NAMES[1], "slow")
    with trio.fail_after(30):
        assert await clusters[0].ask(NAMES[1], "slow") == b"done"


@pytest.mark.long
async def test_a_handler_that_raises_is_logged_and_releases_its_slot(clusters, caplog):
    @clusters[1].answers("load", limit=1)
    async def broken(question):
        raise OSError("no disk")

    for _ in range(2):
        with pytest.raises(PeerUnreachableError):
            await clusters[0].ask(NAMES[1], "load")
    assert clusters[1].statistics().engine.counters["asked_raised"] == 2
    assert "no disk" in caplog.text


@pytest.mark.long
async def test_a_pending_call_raises_when_its_target_fails(gossip_network, clusters):
    with trio.fail_after(3000):
        async with trio.open_nursery() as nursery:

            @nursery.start_soon
            async def crash():
                await trio.sleep(1)
                await gossip_network.crash(NAMES[1])

            with pytest.raises(PeerUnreachableError, match="failed"):
                await clusters[0].ask(NAMES[1], "nothing")


@pytest.mark.long
async def test_a_cancelled_call_leaves_no_pending_state(clusters):
    with trio.move_on_after(0.5):
        await clusters[0].ask(NAMES[1], "nothing")
    await trio.sleep(0.1)
    driver = driver_of(clusters[0])
    assert not driver.features.rpc_client._calls
    assert not driver.features.rpc_client._batches
    assert not driver.engine._context.outbox.commands


@pytest.mark.long
async def test_a_rate_limited_query_waits_and_can_be_cancelled(clusters):
    clusters[1].answers("load")(handler)
    for number in range(128):
        clusters[0].broadcast(b"%d" % number)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(clusters[0].ask, NAMES[1], "load", b"a")
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert await clusters[0].ask(NAMES[1], "load", b"a") == b"a1"


@pytest.mark.long
async def test_broadcasts_over_the_rate_limit_are_rejected_until_retry_after(clusters):
    for number in range(128):
        clusters[0].broadcast(b"%d" % number)
    with pytest.raises(BroadcastRateError) as caught:
        clusters[0].broadcast(b"one more")
    await trio.sleep(caught.value.retry_after)
    clusters[0].broadcast(b"again")


@pytest.mark.long
async def test_features_and_sizes_unsupported_on_serfs_wire_raise_at_the_call(clusters):
    one = clusters[0]
    with pytest.raises(LocalProtocolError, match="serf's wire has no state"):
        one.state  # noqa: B018
    with pytest.raises(LocalProtocolError, match="serf's wire has no shared state"):
        one.shared  # noqa: B018
    with pytest.raises(LocalProtocolError, match="no plain messages"):
        one.send(NAMES[1], b"a")
    with pytest.raises(LocalProtocolError, match="no plain messages"):
        await one.send_reliable(NAMES[1], b"a")
    with pytest.raises(LocalProtocolError, match="512"):
        one.broadcast(bytes(512))
    with pytest.raises(LocalProtocolError, match="1024"):
        await one.ask(NAMES[1], "a", bytes(1024))
    with pytest.raises(QuestionRefusedError):
        await one.ask_any("role=none", "a")


@pytest.mark.long
async def test_a_member_leaves_returns_and_leaves(gossip_network, clusters):
    for _ in range(2):
        assert await clusters[1].leave() == 3
        assert clusters[0].member(NAMES[1]).state == "left"
        await clusters[1].join([NAMES[0]])
        await gossip_network.wait_agreed()


@pytest.mark.long
async def test_a_join_during_a_leave_keeps_the_member_alive(gossip_network, clusters):
    with trio.move_on_after(0.1):
        await clusters[1].leave()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(clusters[1].leave)
        nursery.start_soon(clusters[1].leave)
        await trio.sleep(0.1)
        await clusters[1].join([NAMES[0]])
    await gossip_network.run_for(60)
    assert clusters[0].member(NAMES[1]).state == "alive"


@pytest.mark.long
async def test_a_false_leave_is_refuted_to_its_sender_in_a_two_member_cluster(gossip_network):
    async with gossip_network.clusters(*NAMES[:2], wire="serf") as (one, other):
        driver = driver_of(one)
        leave = write_map(LEAVE, LTime=30, Node=NAMES[0], Prune=False)
        driver.turn(driver.engine.receive_packet, b"\x08" + leave, other.local.address)
        await gossip_network.run_for(0.05)  # before the next push/pull
        serf = driver_of(other).engine._components.requests.find(SERF_SERVICE)
        assert serf._statuses[NAMES[0]] == 31


@pytest.mark.long
async def test_a_member_that_missed_an_event_receives_it_later(gossip_network, clusters):
    with clusters[1].events() as events:
        with gossip_network.pause(NAMES[1]):
            clusters[0].broadcast(b"now", name="deploy")
            await gossip_network.run_for(3)
        await gossip_network.run_for(3 * clusters[1].config.push_pull_interval)
        clusters[0].broadcast(b"", name="end")
        names = []
        async for event in events:
            if isinstance(event, MessageReceived):
                names.append(event.name)
                if event.name == "end":
                    break
    assert names == ["deploy", "end"]
