"""Calls while members leave, freeze, pause and restart. In virtual time."""

import random
from collections import Counter
from itertools import count

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import (
    LocalProtocolError,
    MemberFailed,
    PeerUnreachableError,
    QuestionRefusedError,
    Reason,
)
from trio_gossip.testing import GossipNetwork

TAG = "role=worker"


def register(member, limit=100):
    @member.answers("sleep", limit=limit)
    async def sleep(question):
        await trio.sleep(float(question.payload or 0))
        return member.local.name.encode()

    member.update_tags({"role": "worker"})


@pytest.fixture
async def members(gossip_network):
    async with gossip_network.clusters("a", "b", "c", drain_timeout=1) as found:
        register(found[1], limit=2)
        await trio.sleep(1)
        yield found


async def later(seconds, function, *args):
    await trio.sleep(seconds)
    await function(*args)


@pytest.mark.long
async def test_a_call_to_a_member_that_left_and_froze_raises_unreachable(
    gossip_network, members, nursery
):
    a, b, _ = members

    async def leave_and_freeze():
        await b.leave()
        gossip_network.pause("b")

    nursery.start_soon(later, 1, leave_and_freeze)
    with trio.fail_after(16), pytest.raises(PeerUnreachableError, match="not respond") as caught:
        await a.ask("b", "sleep", b"1000")
    assert caught.value.may_have_begun
    gossip_network.resume("b")


@pytest.mark.long
async def test_a_member_that_left_and_still_runs_finishes_a_long_call(members, nursery):
    a, b, _ = members
    nursery.start_soon(later, 1, b.leave)
    assert await a.ask("b", "sleep", b"30") == b"b"


@pytest.mark.long
async def test_keepalive_ends_a_call_over_a_cut_link(gossip_network, members):
    a, *_ = members
    await a.ask("b", "sleep")
    with gossip_network.cut("a", "b"), trio.fail_after(12), pytest.raises(PeerUnreachableError):
        await a.ask("b", "sleep")


@pytest.mark.long
@pytest.mark.parametrize("restarted", ["caller", "server"])
async def test_a_late_update_about_a_restart_does_not_cancel_a_call(
    gossip_network, members, restarted
):
    a, b, _ = members
    name, unaware = ("a", b) if restarted == "caller" else ("b", a)
    with gossip_network.isolate(name):
        await gossip_network.crash(name)
        await trio.sleep(0.5)
    loss = gossip_network.lossy(1.0, target=unaware)
    new = await gossip_network.restart(name, join="c")
    if restarted == "server":
        register(new)

    async def learn_of_the_restart():
        assert unaware.member(name).life != new.local.life
        loss.end()
        await trio.sleep(2)
        assert unaware.member(name).life == new.local.life

    async with trio.open_nursery() as nursery:
        nursery.start_soon(later, 0.2, learn_of_the_restart)
        assert await gossip_network.cluster_of("a").ask("b", "sleep", b"3") == b"b"


@pytest.mark.long
async def test_a_call_after_a_long_pause_does_not_use_the_stale_connection(gossip_network, members):
    a, *_ = members
    await a.ask("b", "sleep")
    with gossip_network.pause("a"):
        await trio.sleep(20)  # b declares a failed, and closes the connection
    assert await a.ask("b", "sleep") == b"b"


@pytest.mark.long
async def test_a_call_that_waited_for_a_slot_has_not_begun(gossip_network, members, nursery):
    a, _, c = members
    for _ in range(2):
        nursery.start_soon(c.ask, "b", "sleep", b"5")
    await trio.sleep(0.1)
    errors = []
    driver_of(a).features.rpc_client.start_call(
        a.member("b"), "sleep", b"", errors.append, lambda: True
    )
    await trio.sleep(0.1)
    nursery.cancel_scope.cancel()
    await gossip_network.crash("b")
    await trio.sleep(0.1)
    assert [error.may_have_begun for error in errors] == [False]


@pytest.mark.long
async def test_draining_refuses_the_calls_that_wait_for_a_slot(members, nursery):
    a, b, _ = members
    for _ in range(2):
        nursery.start_soon(a.ask, "b", "sleep", b"5")
    await trio.sleep(0.1)
    errors = []
    driver_of(a).features.rpc_client.start_call(
        a.member("b"), "sleep", b"", errors.append, lambda: True
    )
    await trio.sleep(0.1)
    nursery.start_soon(b.leave)
    await trio.sleep(0.01)
    assert [(type(each), str(each)) for each in errors] == [
        (QuestionRefusedError, "b: it is leaving")
    ]
    nursery.cancel_scope.cancel()


async def test_a_drain_ends_when_the_reader_of_a_long_response_is_gone(gossip_network, nursery):
    async with gossip_network.clusters("a", "b", "c") as (a, b, _):

        @b.answers("long")
        async def long(question):
            gossip_network.pause("a")
            return bytes(5_000_000)

        driver_of(a).features.rpc_client.start_call(a.member("b"), "long", b"", lambda _: None)
        await trio.sleep(0.1)
        nursery.start_soon(later, 0.5, gossip_network.crash, "a")
        began = gossip_network.now
        await b.leave()
        assert 0.5 <= gossip_network.now - began < b.config.drain_timeout


@pytest.mark.long
@pytest.mark.parametrize("is_busy", [False, True])
async def test_a_request_on_a_closed_connection_is_retried_on_another_member(
    gossip_network, members, nursery, is_busy
):
    """The caller gets no leave message, and the connection's close is still in flight."""
    a, b, c = members
    await a.ask("b", "sleep")
    register(c)
    await trio.sleep(1)

    async def cut_off():
        with pytest.raises(PeerUnreachableError):
            await a.ask("b", "sleep", b"100")

    if is_busy:
        nursery.start_soon(cut_off)
    await trio.sleep(0.1)
    for _ in range(2):  # so that b is the less busy member
        nursery.start_soon(a.ask, "c", "sleep", b"100")
    with gossip_network.lossy(1.0, target="a"), gossip_network.slow(0.05, source="b", target="a"):
        with trio.move_on_after(1.2 if is_busy else 0.01):
            await b.leave()
        await gossip_network.crash("b")
        assert a.member("b").state == "alive" or is_busy
        assert await a.ask_any(TAG, "sleep") == b"c"
    nursery.cancel_scope.cancel()


async def rolling_restarts(network, rng):
    runs, served, numbers = Counter(), Counter(), count()
    workers = ["w1", "w2", "w3"]

    def start(worker):
        async def work(question):
            runs[question.payload[:8]] += 1
            await trio.sleep(rng.choice((0, 0.01, 0.3)))
            return worker.local.name.encode()

        worker.answers("roomy")(work)
        worker.answers("tight", limit=1)(work)
        worker.update_tags({"role": "worker"})

    async def call(caller, number):
        wait = rng.random() < 0.3
        payload = number.to_bytes(8, "big") + bytes(rng.choice((0, 0, 0, 40_000)))
        served[await caller.ask_any(TAG, "tight" if wait else "roomy", payload, wait=wait)] += 1

    async def restart_all():
        for name in rng.sample(workers, 3):
            await trio.sleep(rng.uniform(0, 1))
            await network.cluster_of(name).leave()
            await network.crash(name)
            await trio.sleep(rng.choice((0, 0.05, 1)))
            start(await network.restart(name))
            await trio.sleep(1)
        load.cancel()

    async with network.clusters("a", "b", *workers) as (a, b, *members):
        for each in members:
            start(each)
        await trio.sleep(1)
        network.set_faults(latency=(0.001, rng.choice((0.002, 0.04))), loss=rng.choice((0.02, 0.1)))
        with trio.fail_after(120):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(restart_all)
                with trio.CancelScope() as load:
                    while True:
                        nursery.start_soon(call, rng.choice((a, b)), next(numbers))
                        await trio.sleep(rng.expovariate(40))
    assert served.total() == len(runs) == next(numbers) > 100
    assert set(runs.values()) == {1}
    assert len(served) == 3


@pytest.mark.long
@pytest.mark.history(5)
def test_rolling_restarts_fail_no_call_and_run_none_twice(gossip_seed):
    network = GossipNetwork(gossip_seed)
    network.run(rolling_restarts, network, random.Random(gossip_seed))


def register_stubborn(member):
    """Register a handler with two slots that ignores cancellation if it has a payload."""

    @member.answers("stubborn", limit=2)
    async def stubborn(question):
        with trio.CancelScope(shield=bool(question.payload)):
            await trio.sleep(3)


@pytest.mark.long
async def test_a_handler_that_ignores_cancellation_keeps_only_its_own_slot(gossip_network, members):
    a, b, c = members
    register_stubborn(b)
    for payload in (b"shield", b"", b"", b""):
        start_call = driver_of(a).features.rpc_client.start_call
        start_call(a.member("b"), "stubborn", payload, lambda _: None, lambda: True)
    await trio.sleep(0.1)
    await gossip_network.crash(a)
    await trio.sleep(0.1)
    assert await c.ask("b", "stubborn") == b""


@pytest.mark.long
async def test_a_shielded_handler_does_not_keep_a_dead_connection_open(members):
    a, b, _ = members
    register_stubborn(b)
    results = []
    driver_of(a).features.rpc_client.start_call(
        a.member("b"), "stubborn", b"shield", results.append
    )
    await trio.sleep(0.1)
    accusation = MemberFailed(b.member("a"), 0, Reason.ANNOUNCED)  # a false one
    driver_of(b).features.rpc_server.member_changed(accusation)
    await trio.sleep(0.1)
    assert [type(each) for each in results] == [PeerUnreachableError]
    assert await a.ask("b", "sleep") == b"b"


@pytest.mark.long
@pytest.mark.parametrize("is_connected", [False, True])
async def test_a_handler_may_call_its_own_member_during_a_drain(members, nursery, is_connected):
    a, b, _ = members

    @b.answers("outer")
    async def outer(_):
        await trio.sleep(0.2)
        return await b.ask("b", "sleep") + await b.ask_any(TAG, "sleep", wait=True)

    if is_connected:
        await b.ask("b", "sleep")
    nursery.start_soon(later, 0.1, b.leave)
    assert await a.ask("b", "outer") == b"bb"


@pytest.mark.long
async def test_a_stopped_member_does_not_wait_for_a_worker(gossip_network, members):
    await gossip_network.crash("a")
    with trio.fail_after(1), pytest.raises(LocalProtocolError, match="has stopped"):
        await members[0].ask_any("role=none", "sleep", wait=True)


@pytest.mark.long
async def test_a_caller_that_left_and_froze_loses_its_slots(gossip_network, members):
    a, b, _ = members
    await a.leave()

    def freeze():
        gossip_network.pause(a)
        return True

    driver_of(a).features.rpc_client.start_call(
        a.member("b"), "sleep", bytes(5_000_000), print, freeze
    )
    await trio.sleep(1)
    handler = driver_of(b).features.rpc_server.by_name["sleep"]
    assert handler.free == 1
    await trio.sleep(1.5 * b.config.floor_stalled)
    assert handler.free == 2
