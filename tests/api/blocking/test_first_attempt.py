"""A call without a task ends as one on trio does, also where it has to hand over to a task."""

import threading

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import ClusterStoppedError, LocalProtocolError, QuestionRefusedError
from trio_gossip._api.blocking.bridge import ThreadBridge
from trio_gossip._api.blocking.direct_calls import DirectAsk, DirectAskAny


class Bridge(ThreadBridge):
    """A bridge to the trio run of the test."""

    def __init__(self, nursery):
        self._thread = threading.current_thread()
        self._token = trio.lowlevel.current_trio_token()
        self._calls = nursery


@pytest.fixture
async def bridge(nursery):
    return Bridge(nursery)


async def echo(question):
    return question.payload


async def hang(_):
    await trio.sleep_forever()


async def outcome(network, call):
    await network.run_for(0.5)
    return call.future.result(0)


@pytest.mark.long
async def test_a_call_on_the_wire_of_serf_becomes_a_query(gossip_network, bridge):
    async with gossip_network.clusters("a", "b", wire="serf") as (a, b):
        b.answers("echo")(echo)
        call = DirectAsk(a, "b", "echo", b"1").start(bridge)
        assert await outcome(gossip_network, call) == b"1"


async def test_calls_during_and_after_the_end_of_their_member_say_that_it_has_stopped(
    gossip_network, bridge
):
    async with gossip_network.clusters("a", "b") as (a, b):
        b.answers("hang")(hang)
        during = DirectAsk(a, "b", "hang").start(bridge)
        await gossip_network.run_for(0.1)
        await gossip_network.crash("a")
        after = DirectAsk(a, "b", "").start(bridge)
        for call in (during, after):
            with pytest.raises(ClusterStoppedError):
                await outcome(gossip_network, call)


async def test_a_call_to_a_member_that_has_left_fails_as_on_trio(gossip_network, bridge):
    async with gossip_network.clusters("a", "b") as (a, b):
        await b.leave()
        with pytest.raises(LocalProtocolError) as on_trio:
            await a.ask("b", "echo")
        with pytest.raises(LocalProtocolError) as direct:
            await outcome(gossip_network, DirectAsk(a, "b", "echo").start(bridge))
        assert str(direct.value) == str(on_trio.value)


async def test_a_call_that_finds_no_member_is_counted_once(gossip_network, bridge):
    async with gossip_network.cluster("a") as a:
        with pytest.raises(QuestionRefusedError):
            await outcome(gossip_network, DirectAskAny(a, "role=none", "echo").start(bridge))
        (totals,) = driver_of(a).features.rpc_client.tally.totals([])
        assert totals.outcomes["refused"] == 1


async def test_a_call_keeps_its_serial_number_after_its_first_attempt(gossip_network, bridge):
    async with gossip_network.cluster("a") as a:
        with pytest.raises(QuestionRefusedError):
            await outcome(gossip_network, DirectAskAny(a, {}, "missing").start(bridge))
        client = driver_of(a).features.rpc_client
        _, first_attempt = client.load("a")
        # With a later number, a drain that had begun during that attempt would miss the next.
        assert 0 < client.outliers.last_turn("a") < first_attempt


async def test_a_cancellation_after_the_response_changes_nothing(gossip_network, bridge):
    async with gossip_network.cluster("a") as a:
        a.answers("echo")(echo)
        call = DirectAsk(a, "a", "echo", b"1").start(bridge)
        await outcome(gossip_network, call)
        call.cancel()
        assert await outcome(gossip_network, call) == b"1"


async def test_a_cancelled_call_is_done_only_when_its_task_has_ended(gossip_network, bridge):
    async with gossip_network.cluster("a") as a:
        call = DirectAskAny(a, "role=none", "echo", wait=True).start(bridge)
        await gossip_network.run_for(0.1)
        was_done = []
        call.cancel()
        bridge.soon(lambda: was_done.append(call.future.done()))
        await gossip_network.run_for(0.1)
        assert was_done == [False]
        assert call.future.done()


async def test_a_call_is_forgotten_however_it_ends(gossip_network, bridge):
    async with gossip_network.cluster("a") as a:
        a.answers("echo")(echo)
        a.answers("hang")(hang)
        DirectAsk(a, "a", "echo").start(bridge)
        DirectAsk(a, "a", "").start(bridge)
        DirectAsk(a, "a", "hang", timeout=0.1).start(bridge)
        DirectAsk(a, "a", "hang").start(bridge).cancel()
        await gossip_network.run_for(0.5)
        assert not driver_of(a).features.rpc_client.stop_callbacks


async def test_a_call_ends_even_if_its_cancellation_hits_a_bug(gossip_network, bridge):
    async with gossip_network.cluster("a") as a:
        a.answers("hang")(hang)
        call = DirectAsk(a, "a", "hang").start(bridge)
        await gossip_network.run_for(0.1)
        driver_of(a).features.rpc_client.tally.record_unanswered = lambda *_: 1 / 0
        bridge.soon = lambda function: function()  # so that the error does not end the test's run
        with pytest.raises(ZeroDivisionError):
            call.cancel()
        assert call.future.done()
