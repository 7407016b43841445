"""Graceful shutdown in virtual time: a member finishes accepted work before it stops."""

from collections import Counter
from contextlib import suppress
from functools import partial

import pytest
import trio

from tests.clocks import START
from tests.drivers import driver_of
from trio_gossip import (
    Config,
    GossipError,
    JoinError,
    MessageReceived,
    QuestionRefusedError,
    open_cluster,
)
from trio_gossip_transports import MemoryNetwork

TAG = "role=worker"

long = partial(pytest.param, marks=pytest.mark.long)


@pytest.fixture
async def three(gossip_network):
    """Provide a caller and two workers whose handler takes two seconds."""
    async with gossip_network.clusters("web", "a", "b") as members:
        for worker in members[1:]:

            async def work(question, name=worker.local.name):
                await trio.sleep(float(question.payload or 2))
                return name.encode()

            worker.answers("work", limit=3)(work)
            worker.update_tags({"role": "worker"})
        await trio.sleep(1)
        yield members


async def leave_and_end(network, member):
    began = network.now
    await member.leave()
    await network.crash(member)
    return network.now - began


@pytest.mark.long
async def test_an_idle_member_leaves_without_a_drain_delay(gossip_network, three):
    assert await leave_and_end(gossip_network, three[1]) < 0.51


@pytest.mark.long
async def test_no_call_fails_while_a_worker_leaves(gossip_network, three):
    web, a, _ = three
    answers = Counter()

    async def ask():
        answers[await web.ask_any(TAG, "work", wait=True)] += 1

    async with trio.open_nursery() as nursery:
        for number in range(40):
            nursery.start_soon(ask)
            if number == 20:
                nursery.start_soon(leave_and_end, gossip_network, a)
            await trio.sleep(0.2)
    assert answers.total() == 40


@pytest.mark.long
async def test_a_call_that_exceeds_the_drain_timeout_is_cut_off_and_logged(three, nursery, caplog):
    web, a, _ = three
    nursery.start_soon(web.ask, "a", "work", b"100")
    await trio.sleep(1)
    with trio.move_on_after(1):
        await a.leave()
    with pytest.raises(QuestionRefusedError, match="it is leaving"):
        await web.ask("a", "work")
    await trio.sleep(6.9)
    assert web.member("a").state == "alive"
    await trio.sleep(0.2)
    assert web.member("a").state == "left", "a cancelled leave() must still complete"
    assert "cut off unfinished work (calls: 1)" in caplog.text
    nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_a_member_without_a_replica_goes_on_answering_after_leave_alone(three):
    web, a, _ = three

    async def leave():
        await trio.sleep(0.1)
        await a.leave()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(leave)
        assert await web.ask("a", "work", b"20") == b"a"


@pytest.mark.long
async def test_a_handler_may_call_leave(gossip_network, three):
    web, a, _ = three

    @a.answers("leave")
    async def leave(_):
        await a.leave()

    with trio.fail_after(0.6):
        await web.ask("a", "leave")


@pytest.mark.long
async def test_a_join_cancels_the_drain_of_a_pending_leave(three, nursery):
    web, a, _ = three
    nursery.start_soon(web.ask, "a", "work")
    await trio.sleep(0.1)
    nursery.start_soon(a.leave)
    await trio.sleep(0.1)
    await a.join([])
    await trio.sleep(10)
    assert await web.ask("a", "work") == b"a"


@pytest.mark.long
@pytest.mark.parametrize(("count", "size"), [(1, 10), long(900, 1000), long(25, 30_000)])
async def test_writes_made_just_before_a_leave_reach_the_other_members(
    gossip_network, three, count, size
):
    *others, last = three
    for number in range(count):
        last.shared.set(str(number), bytes(size))
    assert await leave_and_end(gossip_network, last) < 1
    with trio.fail_after(15):
        while [len(each.shared.items()) for each in others] != [count, count]:
            await trio.sleep(1)


@pytest.mark.long
@pytest.mark.parametrize(("count", "size"), [(390, 100), (35, 1000), (12, 30_000), (190, 2000)])
async def test_broadcasts_sent_just_before_a_leave_are_delivered(
    gossip_network, three, count, size
):
    web, _, last = three
    with web.events(1000) as events:
        for _ in range(count):
            last.broadcast(bytes(size))
        await leave_and_end(gossip_network, last)
        with trio.fail_after(15):
            async for event in events:
                count -= isinstance(event, MessageReceived)
                if not count:
                    break


@pytest.mark.long
async def test_the_leave_is_announced_right_after_the_last_response(gossip_network, three, nursery):
    web, a, _ = three
    nursery.start_soon(web.ask, "a", "work", b"1.1")
    await trio.sleep(0.1)
    assert 1.5 < await leave_and_end(gossip_network, a) < 1.52


@pytest.mark.long
async def test_a_hanging_handler_is_cut_off_but_pending_writes_are_not(
    gossip_network, three, caplog
):
    web, a, _ = three
    async with trio.open_nursery() as nursery:
        nursery.start_soon(web.ask, "a", "work", b"100")
        await trio.sleep(0.1)
        a.shared.set("key", b"value")
        await a.leave()
        nursery.cancel_scope.cancel()
    assert "cut off unfinished work (calls: 1)" in caplog.text
    assert a.statistics().engine.counters["drain_cut"] == 1
    assert web.shared.get("key") == b"value"


async def test_a_job_that_cannot_be_cancelled_may_call_leave(gossip_network, nursery, caplog):
    async with gossip_network.clusters("a") as (a,):
        left = trio.Event()

        async def job():
            with trio.CancelScope(shield=True), trio.fail_after(1):
                await a.leave()
            left.set()

        await a.run_while_owner("job", job)
        assert left.is_set()
    assert "cut off" not in caplog.text


@pytest.mark.long
async def test_a_reliable_message_in_flight_arrives_before_the_leave(
    gossip_network, three, nursery
):
    web, a, _ = three
    gossip_network.slow(0.1)
    with web.events() as events:
        nursery.start_soon(a.send_reliable, "web", b"last words")
        await trio.sleep(0.001)
        await a.leave()
        first = await anext(events)
    assert isinstance(first, MessageReceived), "the message must arrive before the leave"


@pytest.mark.long
async def test_continuous_sending_does_not_prolong_the_drain(gossip_network, three, nursery):
    _, a, _ = three

    async def send():
        while a.local.state == "alive":
            a.broadcast(b"news")
            a.shared.set("time", str(trio.current_time()).encode())
            await trio.sleep(0.1)

    nursery.start_soon(send)
    await trio.sleep(0.5)
    assert await leave_and_end(gossip_network, a) < 2


@pytest.mark.long
async def test_an_isolated_member_ends_the_drain_early_and_logs_unfinished_work(
    gossip_network, three, caplog
):
    web, a, _ = three
    gossip_network.isolate(a)
    a.shared.set("key", b"value")
    a.broadcast(bytes(30_000))
    began = gossip_network.now
    with trio.move_on_after(5):
        await a.leave()
    assert a.local.state == "left", gossip_network.now - began
    assert "cut off unfinished work (writes: 1, broadcasts: 1)" in caplog.text
    assert web.shared.get("key") is None


@pytest.mark.long
async def test_a_frozen_peer_delays_the_flush_only_briefly(gossip_network, three, caplog):
    web, a, b = three
    gossip_network.pause(web)
    a.shared.set("key", bytes(30_000))
    with trio.move_on_after(0.6):
        await a.leave()
    assert a.local.state == "left"
    assert b.shared.get("key") == bytes(30_000)
    assert "cut off" not in caplog.text


@pytest.mark.long
@pytest.mark.parametrize("pause", [0, 1], ids=["at once", "one by one"])
async def test_draining_is_quick_when_all_members_leave(gossip_network, three, pause):
    async def write_and_leave(member):
        member.shared.set(member.local.name, bytes(30_000))
        member.broadcast(bytes(30_000))
        assert await leave_and_end(gossip_network, member) < 2

    async with trio.open_nursery() as nursery:
        for member in three:
            nursery.start_soon(write_and_leave, member)
            await trio.sleep(pause)


@pytest.mark.long
@pytest.mark.parametrize("wire", ["memberlist", "serf"])
async def test_broadcasts_are_flushed_on_the_memberlist_and_serf_wires(gossip_network, wire):
    async with gossip_network.clusters("a", "b", wire=wire) as (a, b):
        await trio.sleep(2)
        payloads = {b"%400d" % number for number in range(60)}
        with b.events(1000) as events:
            for payload in payloads:
                a.broadcast(payload, name="news" if wire == "serf" else "")
            assert len(driver_of(a).engine.queued_broadcasts()) == len(payloads)
            await leave_and_end(gossip_network, a)
            with trio.fail_after(5):
                while payloads:
                    payloads.discard(getattr(await anext(events), "payload", None))


@pytest.mark.long
@pytest.mark.parametrize("end", ["normal", "exception", "cancellation", "interrupt"])
async def test_every_kind_of_exit_from_open_cluster_drains(autojump_clock, end):
    network, begun, responses = MemoryNetwork(), trio.Event(), []

    async def work(_):
        begun.set()
        await trio.sleep(2)
        worker.shared.set("result", bytes(30_000))
        return b"done"

    async def call():
        await web.wait_member("worker")
        responses.append(await web.ask("worker", "work"))

    async with (
        open_cluster(Config.lan(name="web"), network.transport("10.0.0.1")) as web,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(call)
        with suppress(ZeroDivisionError, KeyboardInterrupt), trio.CancelScope() as scope:
            config = Config.lan(name="worker")
            async with open_cluster(config, network.transport("10.0.0.2")) as worker:
                worker.answers("work")(work)
                await worker.join([web.local.address])
                await begun.wait()
                if end == "cancellation":
                    scope.cancel()
                    await trio.sleep_forever()
                if end != "normal":
                    raise ZeroDivisionError if end == "exception" else KeyboardInterrupt
        assert responses == [b"done"]
        assert web.shared.get("result") == bytes(30_000)
        assert (web.member("worker").state == "left") == (end == "normal")


async def test_ctrl_c_during_a_drain_cuts_it_short(autojump_clock, nursery, caplog):
    async def hang(_):
        await trio.sleep_forever()

    async def call(member):
        with suppress(GossipError):
            await member.ask("a", "hang")

    with suppress(KeyboardInterrupt):
        async with open_cluster(Config.lan(name="a"), MemoryNetwork().transport("10.0.0.1")) as a:
            a.answers("hang")(hang)
            nursery.start_soon(call, a)
            await trio.sleep(1)
            with trio.move_on_after(1):
                await a.leave()
            raise KeyboardInterrupt
    assert trio.current_time() - START == pytest.approx(2)
    assert "cut off unfinished work (outgoing calls: 1)" in caplog.text


@pytest.mark.long
async def test_writes_survive_when_all_old_members_are_replaced(gossip_network):
    network = gossip_network
    async with (
        network.clusters(*"abcde") as old,
        network.cluster("new", join="a", incarnation=5000) as new,
    ):
        await network.wait_agreed()
        assert new.local.life > old[0].local.life
        for number in range(900):
            old[0].shared.set(str(number), bytes(1000))
        async with trio.open_nursery() as nursery:
            for member in old:
                nursery.start_soon(leave_and_end, network, member)
                await trio.sleep(0.1)
        assert len(new.shared.items()) == 900


@pytest.mark.long
async def test_a_join_does_not_cancel_the_drain_at_the_end_of_the_block(autojump_clock, nursery):
    network, responses = MemoryNetwork(), []

    async def work(_):
        await trio.sleep(2)

    async def join_soon():
        await trio.sleep(0.5)
        with pytest.raises(JoinError, match="this member has left"):
            await worker.join([web.local.address])

    async def call():
        responses.append(await web.ask("worker", "work"))

    async with open_cluster(Config.lan(name="web"), network.transport("10.0.0.1")) as web:
        async with open_cluster(Config.lan(name="worker"), network.transport("10.0.0.2")) as worker:
            worker.answers("work")(work)
            await worker.join([web.local.address])
            await web.wait_member("worker")
            nursery.start_soon(call)
            nursery.start_soon(join_soon)
            await trio.sleep(0.1)
        assert responses == [b""]
        assert web.member("worker").state == "left"
