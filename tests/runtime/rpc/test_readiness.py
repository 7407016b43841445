"""Calls avoid members that are not ready, know why they were refused, and outlast a drain."""

import asyncio
import random
from functools import partial

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.finding.site import until
from trio_gossip import ClusterStoppedError, QuestionRefusedError, open_member
from trio_gossip._runtime.readiness import Hold
from trio_gossip.testing import AsyncioNetwork

WORKER = {"role": "worker"}


def serve(*members, limit=1000):
    for member in members:

        async def work(question, name=member.local.name):
            await trio.sleep(float(question.payload or 0))
            return name.encode()

        member.answers("work", limit=limit)(work)


def hold(member, cause="a test says so"):
    driver_of(member).features.readiness.set(Hold.UNRESPONSIVE, cause)


@pytest.fixture
async def members(gossip_network):
    async with (
        gossip_network.clusters("a", "b", tags=WORKER) as (a, b),
        gossip_network.cluster("web", join="a") as web,
    ):
        await gossip_network.wait_agreed()
        yield web, a, b


async def reason_of(call):
    with pytest.raises(QuestionRefusedError) as caught:
        await call
    return caught.value.reason


@pytest.mark.long
async def test_a_refusal_carries_its_reason(members, gossip_network, nursery):
    web, a, b = members
    serve(a, b, limit=1)
    assert await reason_of(web.ask("a", "other")) == "no handler"
    assert await reason_of(web.ask_any("role=nobody", "work")) == "no member"
    nursery.start_soon(web.ask, "a", "work", b"5")
    await trio.sleep(0.1)
    assert await reason_of(web.ask("a", "work")) == "busy"
    nursery.start_soon(a.leave)
    await trio.sleep(0.1)
    assert await reason_of(web.ask("a", "work")) == "leaving"
    assert await reason_of(b.ask("a", "work")) == "leaving"  # on a new connection
    await trio.sleep(6)


@pytest.mark.long
@pytest.mark.parametrize("wait", [False, True])
async def test_a_member_that_is_not_ready_is_called_only_if_no_other_is(members, wait):
    web, a, b = members
    serve(a, b)

    async def servers():
        return {await web.ask_any("role=worker", "work", wait=wait) for _ in range(20)}

    hold(a)
    assert await servers() == {b"b"}
    assert await web.ask("a", "work") == b"a"
    await trio.sleep(2)
    hold(b)
    with trio.fail_after(5):
        assert await servers() <= {b"a", b"b"}
    hold(a, None)
    await trio.sleep(2)
    assert await servers() == {b"a"}


@pytest.mark.long
async def test_a_busy_ready_member_is_waited_for_rather_than_one_that_is_not_ready(
    members, nursery
):
    web, a, b = members
    serve(a, b, limit=1)
    hold(a)
    nursery.start_soon(web.ask, "b", "work", b"3")
    await trio.sleep(0.1)
    for _ in range(2):  # the second call tries the member that is not ready last
        assert await reason_of(web.ask_any("role=worker", "work")) == "busy"
    assert await web.ask_any("role=worker", "work", wait=True) == b"b"


@pytest.mark.long
async def test_a_ready_member_without_the_handler_does_not_delay_a_waiting_call(members):
    web, a, _ = members
    serve(a)
    hold(a)
    await reason_of(web.ask("b", "work"))  # the member that was called longest ago is tried first
    with trio.fail_after(0.5):
        assert await web.ask_any(WORKER, "work", wait=True) == b"a"


@pytest.mark.long
async def test_a_call_that_waits_for_a_missing_handler_ends_when_a_worker_is_ready(
    members, gossip_network
):
    web, a, b = members
    serve(a, b, limit=1)
    async with trio.open_nursery() as calls:
        for _ in range(3):
            calls.start_soon(partial(web.ask_any, WORKER, "work", b"3", wait=True))
        assert await until(lambda: driver_of(web).features.rpc_client.queued, 1)
        async with gossip_network.cluster("bare", join="web", tags=WORKER) as bare:
            hold(a)
            hold(b)
            await trio.sleep(10)
            assert count_waits_for_handler(web, [a, b, bare], [a, b]) == 1
            hold(a, None)
            assert await until(lambda: not calls.child_tasks, 10)


def count_waits_for_handler(caller, workers, serving):
    """Return how many queued calls show the limit of ``wait=True`` in docs/guides/calls.md."""
    if any(worker.is_ready for worker in serving):
        return 0
    without_handler = {worker.local.name for worker in workers if worker not in serving}
    queued = driver_of(caller).features.rpc_client.queued
    return sum(1 for call in queued if without_handler - call._unable)


@pytest.mark.history(6, quick=0)
async def test_every_waiting_call_ends_however_readiness_changes(gossip_network, gossip_seed):
    rng = random.Random(gossip_seed)
    async with (
        gossip_network.clusters("a", "b", "c", "d", tags=WORKER) as workers,
        gossip_network.cluster("web", join="a") as web,
    ):
        await gossip_network.wait_agreed()
        gossip_network.set_faults(latency=rng.choice([0.001, 0.05, 0.4]))
        serving = workers[: rng.randint(1, 3)]
        serve(*serving, limit=2)
        with trio.fail_after(120):
            async with trio.open_nursery() as nursery:
                for _ in range(60):
                    if rng.random() < 0.2:
                        hold(rng.choice(workers), rng.choice([None, "hung", "hung"]))
                    nursery.start_soon(partial(web.ask_any, WORKER, "work", b"0.05", wait=True))
                    await trio.sleep(0.3 * rng.random())

                await until(lambda: not nursery.child_tasks, 90)
                assert count_waits_for_handler(web, workers, serving) == len(nursery.child_tasks)
                hold(serving[0], None)


@pytest.mark.long
async def test_a_waiting_call_raises_if_it_is_too_large_for_every_member(gossip_network):
    async with (
        gossip_network.clusters("a", "b", tags=WORKER, message_bytes_max=70_000) as (a, b),
        gossip_network.cluster("web", join="a") as web,
    ):
        serve(a, b)
        await gossip_network.wait_agreed()
        with trio.fail_after(5):
            call = web.ask_any("role=worker", "work", b"0" * 80_000, wait=True)
            assert await reason_of(call) == "too large"


@pytest.mark.long
async def test_a_waiting_call_waits_for_a_handler(members, nursery):
    web, a, _ = members

    async def register():
        await trio.sleep(20)
        serve(a)

    nursery.start_soon(register)
    with trio.fail_after(25):
        assert await web.ask_any("role=worker", "work", wait=True) == b"a"


@pytest.mark.long
async def test_a_suspect_member_is_called_if_there_is_no_other(gossip_network):
    async with (
        gossip_network.cluster("a", tags=WORKER) as a,
        gossip_network.cluster("web", join="a") as web,
    ):
        serve(a)
        with gossip_network.pause("a"):
            await web.wait_member("a", state="suspect")
        assert web.member("a").state == "suspect"
        assert await web.ask_any("role=worker", "work") == b"a"


@pytest.mark.long
async def test_the_keys_of_a_member_without_the_handler_go_to_the_next_owner(members):
    web, a, b = members
    assert await reason_of(web.ask_owner("key", "work")) == "no handler"
    serve(a, b)
    for key in map(str, range(30)):
        first = next(each.name for each in web.owners(key, 3) if each.name != "web")
        assert await web.ask_owner(key, "work") == await a.ask_owner(key, "work") == first.encode()


@pytest.mark.history(6, quick=0)
async def test_no_call_fails_while_workers_are_replaced(gossip_network, gossip_seed):
    gossip_network.set_faults(latency=0.001 * (1 + gossip_seed % 20))
    served = set()

    async def call(number):
        while True:
            number += 8
            if number % 4:
                served.add(await web.ask_owner(str(number), "work", b"0.05", tag=WORKER))
            else:
                served.add(await web.ask_any(WORKER, "work", b"0.05"))

    async with (
        gossip_network.cluster("stays", tags=WORKER) as stays,
        gossip_network.cluster("web", join="stays") as web,
        trio.open_nursery() as nursery,
    ):
        serve(stays)
        for number in range(8):
            nursery.start_soon(call, number)
        for name in ("w1", "w2", "w3"):
            async with gossip_network.cluster(name, join="web", tags=WORKER) as worker:
                serve(worker)
                await trio.sleep(0.3)
                await worker.leave()
        nursery.cancel_scope.cancel()
    assert served == {b"stays", b"w1", b"w2", b"w3"}


@pytest.mark.long
@pytest.mark.parametrize(("seconds", "is_cut"), [(b"3", False), (b"60", True)])
async def test_a_drain_waits_for_outgoing_calls_or_logs_them(members, caplog, seconds, is_cut):
    web, a, _ = members
    serve(a)
    responses = []

    async def call():
        responses.append(await web.ask("a", "work", seconds))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(call)
        await trio.sleep(0.1)
        await web.leave()
        nursery.cancel_scope.cancel()
    assert responses == ([] if is_cut else [b"a"])
    assert ("cut off unfinished work (outgoing calls: 1)" in caplog.text) is is_cut


@pytest.mark.long
@pytest.mark.history(2)
@pytest.mark.parametrize(
    ("how", "stop"),
    [("ask_any", "SIGTERM"), ("ask_any with wait", "leave"), ("ask_owner", "SIGTERM")],
)
def test_a_drain_waits_for_an_outgoing_call_that_moves_to_another_member(
    gossip_seed, how, stop, caplog
):
    network, responses = AsyncioNetwork(gossip_seed), []

    async def work(_):
        await asyncio.sleep(1)
        return b"done"

    async def call(web):
        if how == "ask_owner":
            keys = map(str, range(1000))
            key = next(each for each in keys if web.owners(each, 4, tag=WORKER)[3].name == "d")
            responses.append(await web.ask_owner(key, "work", tag=WORKER))
        else:
            responses.append(await web.ask_any(WORKER, "work", wait=how != "ask_any"))

    async def program(name):
        async with open_member(name, join=["a"]):
            await asyncio.Future()

    async def main():
        async with (
            network.clusters(*"abcd", tags=WORKER) as (*_, d),
            network.programs(program, "web") as (web,),
        ):
            await network.wait_agreed()
            d.answers("work")(work)
            await web.ask("d", "work")  # ask_any tries the most recently called member last
            network.set_faults(latency=0.05)
            network.create_task("web", call(web))
            await network.run_for(0.01)
            await (web.leave() if stop == "leave" else network.terminate("web"))
            assert responses == [b"done"]

    network.run(main)
    assert "cut off" not in caplog.text


@pytest.mark.long
async def test_a_drain_waits_for_a_call_that_its_own_member_refuses_on_the_way(
    members, gossip_network, nursery
):
    web, a, b = members
    serve(a, b)
    responses = []

    async def call():
        keys = map(str, range(99))
        order = [member.local for member in (web, a, b)]
        key = next(each for each in keys if a.owners(each, 3) == order)
        responses.append(await a.ask_owner(key, "work", b"1"))

    gossip_network.set_faults(latency=0.05)
    nursery.start_soon(call)
    await trio.sleep(0.01)
    await a.leave()
    assert responses == [b"b"]


@pytest.mark.long
async def test_a_handler_that_was_reached_at_the_second_attempt_may_leave(members, caplog):
    web, a, _ = members
    key = next(each for each in map(str, range(99)) if web.owners(each, tag=WORKER)[0].name == "b")

    @a.answers("stop")
    async def stop(_):
        await a.leave()
        return b""

    await a.ask_owner(key, "stop", tag=WORKER)
    assert "draining" not in caplog.text


@pytest.mark.long
async def test_a_call_that_waits_for_a_first_member_does_not_delay_a_drain(members, caplog):
    web, _, _ = members
    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(web.ask_any, "role=nobody", "work", wait=True))
        await trio.sleep(0.1)
        await web.leave()
        nursery.cancel_scope.cancel()
    assert "draining" not in caplog.text


async def test_readiness_can_be_awaited_until_the_member_stops(gossip_network):
    async with gossip_network.cluster("a") as a:
        assert a.is_ready
        hold(a)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(a.wait_ready)
            await trio.sleep(5)
            assert len(nursery.child_tasks) == 1
            hold(a, None)
        await a.leave()
        assert not a.is_ready
        await a.join([])
        assert a.is_ready
    assert not a.is_ready
    with pytest.raises(ClusterStoppedError):
        await a.wait_ready()


@pytest.mark.long
def test_a_hung_event_loop_takes_no_calls_and_keeps_its_job_for_a_while():
    network, runs = AsyncioNetwork(0), []

    async def worker(name):
        async def work(_):
            return name.encode()

        async def job():
            runs.append(name)
            await asyncio.Future()

        async with open_member(name, join=["web"], tags=WORKER) as cluster:
            cluster.answers("work")(work)
            await cluster.run_while_owner("job", job)

    async def main():
        async with network.cluster("web") as web, network.programs(worker, "w1", "w2"):
            await network.run_for(7)
            [runner] = runs
            with network.hang(runner):
                await network.run_for(4.5)
                async with asyncio.timeout(1):
                    servers = {await web.ask_any(WORKER, "work") for _ in range(10)}
            await network.run_for(2)
            assert runner.encode() not in servers
            assert runs == [runner]
            assert len({await web.ask_any(WORKER, "work") for _ in range(10)}) == 2

    network.run(main)


@pytest.mark.long
def test_the_task_of_a_job_ends_quietly_with_its_member():
    network, steps = AsyncioNetwork(0), []

    async def report():
        steps.append("begun")
        await asyncio.sleep(5)
        steps.append("finished")

    async def main():
        async with asyncio.TaskGroup() as tasks, open_member("a") as cluster:
            job = tasks.create_task(cluster.run_every("report", 10, report))
            await asyncio.sleep(12)
        assert job.cancelled()
        with pytest.raises(ClusterStoppedError):
            await cluster.run_every("report", 10, report)

    network.run(main)
    assert steps == ["begun", "finished"]


@pytest.mark.long
def test_sigterm_lets_a_long_run_finish_and_flushes_what_the_cleanup_sends():
    network, steps = AsyncioNetwork(0), []

    async def report():
        steps.append("begun")
        await asyncio.sleep(7)
        steps.append("finished")

    async def worker(name):
        async with open_member(name, join=["web"]) as cluster:
            try:
                await cluster.run_every("report", 10, report)
            finally:
                cluster.publish("news", b"bye")

    async def main():
        async with network.cluster("web") as web, network.programs(worker, "w"):
            with web.subscribe("news") as messages:
                await network.run_for(10.5)
                await network.terminate("w")
                async with asyncio.timeout(1):
                    assert (await anext(messages)).payload == b"bye"

    network.run(main)
    assert steps == ["begun", "finished"]


@pytest.mark.long
def test_sigterm_during_a_leave_lets_the_run_finish():
    network, steps = AsyncioNetwork(0), []

    async def report():
        steps.append("begun")
        await asyncio.sleep(3)
        steps.append("finished")

    async def worker(name):
        async with open_member(name) as cluster:
            await cluster.run_every("report", 10, report)

    async def main():
        async with network.programs(worker, "w") as (member,):
            await network.run_for(10.5)
            network.create_task("w", member.leave())
            await network.run_for(0.5)
            await network.terminate("w")

    network.run(main)
    assert steps == ["begun", "finished"]


@pytest.mark.long
def test_the_flush_after_sigterm_takes_an_eighth_more_than_the_drain_timeout_at_most(caplog):
    network = AsyncioNetwork(0)

    async def worker(name):
        async with open_member(name, join=["web"], drain_timeout=8, leave_linger=0) as cluster:
            cluster.answers("hang")(hang)
            try:
                await asyncio.Future()
            finally:
                cluster.shared.set("last words", b"1")
                network.create_task(name, cluster.ask("web", "hang"))
                await asyncio.sleep(0.01)

    async def hang(_):
        await asyncio.Future()

    async def main():
        async with network.cluster("web") as web, network.programs(worker, "w"):
            web.answers("hang")(hang)
            await network.wait_agreed()
            network.create_task("web", web.ask("w", "hang")).add_done_callback(
                asyncio.Task.exception
            )
            await network.run_for(0.1)
            await network.terminate("w", grace=9.5)
            assert web.shared.get("last words") == b"1"

    network.run(main)
    assert "cut off unfinished work (calls: 1, outgoing calls: 1)" in caplog.text
