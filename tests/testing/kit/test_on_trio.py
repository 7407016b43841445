"""Programs and applications on trio, as the kit runs them on asyncio."""

import sys
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
import trio.lowlevel
from starlette.applications import Starlette
from starlette.routing import WebSocketRoute

from trio_gossip import ClusterStoppedError, PeerUnreachableError, open_member, start_member
from trio_gossip.testing import GossipNetwork, WebSocketClosedError


async def count(log, name):
    """Run a sample program that has no test-specific code."""

    async def beat():
        while True:
            log.append(name)
            await trio.sleep(1)

    try:
        async with open_member(name, join=["a"]) as cluster, trio.open_nursery() as nursery:
            nursery.start_soon(beat)

            @cluster.answers("slow")
            async def slow(question):
                await trio.sleep(5)
                return name.encode()
    finally:
        log.append(f"{name} has ended")


async def test_open_member_in_a_test_uses_the_network_and_leaves_gracefully(gossip_network):
    async with open_member("a", "127.0.0.1:7946", keyring="missing", http="127.0.0.1:1") as a:
        async with open_member("b", join=["a"], tags={"x": "1"}) as b:
            assert gossip_network.cluster_of("b") is b
            assert (await a.wait_member("b")).tags == {"x": "1"}
        assert (a.member("b").state, gossip_network.running) == ("left", ("a",))


async def test_a_block_that_raises_stops_its_member_without_a_leave(gossip_network):
    async with open_member("a") as a:
        with pytest.raises(KeyError):
            async with open_member("b", join=["a"]):
                raise KeyError
        await a.wait_member("b", state="failed")


async def test_a_crash_does_not_end_the_test_that_opened_the_member(gossip_network):
    async with open_member("a") as a, open_member("b", join=["a"]):
        await gossip_network.crash("b")
        await a.wait_member("b", state="failed")
        await gossip_network.restart("b")
        await gossip_network.wait_agreed()


async def test_the_tasks_of_a_program_are_paused_killed_and_restarted(gossip_network):
    log, network = [], gossip_network
    async with network.programs(partial(count, log), "a", "b") as (a, _):
        with network.pause("b"):
            log.clear()
            await trio.sleep(3)
            assert set(log) == {"a"}
        await trio.sleep(0.001)
        assert "b" in log
        network.pause("b")
        await network.crash("b")
        assert log[-1] == "b has ended"
        with pytest.raises(PeerUnreachableError):
            await a.ask("b", "slow")
        await network.restart("b")
        await network.wait_agreed()
        assert await a.ask("b", "slow") == b"b"
    assert (log.count("a has ended"), network.running) == (1, ())


async def test_a_timeout_fires_only_when_its_paused_process_resumes(gossip_network):
    fired = []

    async def wait():
        with trio.move_on_after(1):
            await trio.sleep_forever()
        fired.append(trio.current_time())

    async with gossip_network.cluster("a"):
        began = trio.current_time()
        gossip_network.start_soon("a", wait)
        await trio.sleep(0.5)
        gossip_network.hang("a").end_after(4.5)
        await trio.sleep(10)
        assert fired == [pytest.approx(began + 5)]


async def test_terminate_finishes_calls_and_runs_the_cleanup(gossip_network, nursery):
    log, answers = [], []

    async def ask():
        answers.append(await a.ask("b", "slow"))

    async with gossip_network.programs(partial(count, log), "a", "b") as (a, _):
        nursery.start_soon(ask)
        await trio.sleep(2)
        await gossip_network.terminate("b")
        assert (answers, a.member("b").state, log[-1]) == ([b"b"], "left", "b has ended")


async def test_terminate_kills_a_program_after_the_grace_period(gossip_network):
    async def main(name):
        try:
            async with open_member(name):
                await trio.sleep_forever()
        finally:
            await trio.sleep(10)

    async with gossip_network.programs(main, "a"):
        with pytest.raises(trio.TooSlowError, match="a was killed"):
            await gossip_network.terminate("a", grace=5)


@pytest.mark.parametrize("is_wrapped", [False, True])
async def test_a_task_that_offers_a_job_ends_with_its_crashed_member(gossip_network, is_wrapped):
    runners, went_on = [], []

    async def poll(name):
        runners.append(name)
        await trio.sleep_forever()

    async def offer(member, *args):
        await member.run_while_owner(*args)
        went_on.append(member)

    async with gossip_network.clusters("a", "b") as members, trio.open_nursery() as nursery:
        for member in members:
            call = partial(offer, member) if is_wrapped else member.run_while_owner
            nursery.start_soon(call, "poller", poll, member.local.name)
        await trio.sleep(10)
        await gossip_network.crash(runners[0])
        await trio.sleep(10)
        assert (sorted(runners), went_on, len(nursery.child_tasks)) == (["a", "b"], [], 1)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("is_test_itself", [False, True])
def test_a_crash_hides_no_error_of_the_test(is_test_itself):
    async def offer(member):
        try:
            await member.run_while_owner("job", trio.sleep_forever)
        except ClusterStoppedError:
            if is_test_itself:
                raise
        await member.run_while_owner("job", trio.sleep_forever)

    async def crash():
        await trio.sleep(1)
        await network.crash("a")

    async def test():
        async with network.cluster("a") as a, trio.open_nursery() as nursery:
            nursery.start_soon(crash)
            await offer(a) if is_test_itself else nursery.start_soon(offer, a)

    network = GossipNetwork()
    with pytest.RaisesGroup(ClusterStoppedError):
        network.run(test)


async def test_an_application_serves_websockets_until_it_is_terminated(gossip_network):
    @asynccontextmanager
    async def lifespan(app):
        async with open_member(join=["one"]) as app.state.cluster:
            yield

    async def members(socket):
        await socket.accept()
        async for _ in socket.iter_text():
            await socket.send_json(sorted(m.name for m in socket.app.state.cluster.members()))

    def create():
        return Starlette(routes=[WebSocketRoute("/", members)], lifespan=lifespan)

    async with gossip_network.apps(create, "one", "two") as site:
        async with site.websocket("ws://two/") as client:
            await client.send("who?")
            assert await client.receive_json() == ["one", "two"]
            await gossip_network.terminate("two")
            with pytest.raises(WebSocketClosedError, match="1012"):
                await client.receive()
        assert site.serving == ("one",)
        assert gossip_network.cluster_of("one").member("two").state == "left"


async def idle(name):
    await trio.sleep_forever()


async def end(name):
    pass


async def open_two(name):
    async with open_member("x"), open_member("y"):
        pass


async def use_a_thread(name):
    start_member(name, "127.0.0.1:0").close()


async def fail(name):
    async with open_member(name):
        await trio.sleep(0.5)
        raise KeyError(name)


async def exit_with_3(name):
    async with open_member(name):
        sys.exit(3)


@pytest.mark.parametrize(
    ("main", "error", "text"),
    [
        (idle, trio.TooSlowError, "has not opened a member"),
        (end, RuntimeError, "without calling open_member"),
        (open_two, RuntimeError, "second member"),
        (use_a_thread, RuntimeError, "use open_member"),
        (fail, KeyError, "raised in the simulated process 'a'"),
        (exit_with_3, RuntimeError, r"sys.exit\(3\)"),
        (len, TypeError, "must be an async function"),
        ("main", TypeError, "the async function itself"),
    ],
)
async def test_a_mistake_gives_a_clear_error(gossip_network, main, error, text):
    with pytest.raises(error, match=text):
        async with gossip_network.programs(main, "a"):
            await trio.sleep(1)
