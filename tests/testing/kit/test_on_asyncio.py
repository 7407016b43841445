"""Tests of the test kit for asyncio programs."""

import asyncio
import signal
import sys
import threading
import time
from contextlib import asynccontextmanager

import anyio.to_thread
import pytest

from tests.testing.kit.on_asyncio import on_asyncio
from trio_gossip import PeerUnreachableError, open_member, start_member
from trio_gossip.testing import AsyncioNetwork


@pytest.mark.long
@on_asyncio
async def test_a_partition_works_as_under_trio(network):
    async with network.clusters("a", "b", "c") as (a, b, c):
        with network.partitioned(a, {b, c}):
            await b.wait_member("a", state="failed")
        await b.wait_member("a", state="alive")
        assert network.cluster_of("a") is a


@on_asyncio
async def test_asyncio_primitives_use_virtual_time(network):
    lock, queue = asyncio.Lock(), asyncio.Queue()

    async def work(number):
        await asyncio.sleep(60)
        async with lock:
            await asyncio.sleep(10)
            queue.put_nowait((number, network.now))

    async with asyncio.TaskGroup() as group:
        for number in range(5):
            group.create_task(work(number))
    assert [await queue.get() for _ in range(5)] == [(n, 70 + 10 * n) for n in range(5)]
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(90):
            await queue.get()
    assert asyncio.get_running_loop().time() == network.now == 200


async def count(name, beats):
    """Run a sample application that has no test-specific code."""

    async def beat():
        while True:
            beats.append(name)
            cluster.state.set_json("beats", beats.count(name))
            await asyncio.sleep(1)

    async with open_member(name, join=["a"]) as cluster:
        background = asyncio.create_task(beat())  # belongs to the process without a task group

        @cluster.answers("slow")
        async def slow(question):
            await asyncio.sleep(5)
            return name.encode()

        await asyncio.wait([background])


@pytest.mark.long
@on_asyncio
async def test_the_tasks_of_a_program_are_paused_killed_and_restarted(network):
    beats = []
    async with network.programs(lambda name: count(name, beats), "a", "b", "c") as (a, _, _):
        await network.wait_agreed()
        with network.pause("b"):
            beats.clear()
            await asyncio.sleep(5)
            assert set(beats) == {"a", "c"}
        await asyncio.sleep(0.001)
        assert "b" in beats
        call = asyncio.create_task(a.ask("c", "slow"))
        await asyncio.sleep(1)
        network.pause("c")
        await network.crash("c")
        beats.clear()
        with pytest.raises(PeerUnreachableError):
            await call
        await a.wait_member("c", state="failed")
        await asyncio.sleep(5)
        assert set(beats) == {"a", "b"}
        await network.restart("c")
        await network.wait_agreed()
        assert await a.ask("c", "slow") == b"c"
    assert asyncio.all_tasks() == {asyncio.current_task()}


@on_asyncio
async def test_handlers_and_given_tasks_belong_to_a_member_without_a_program(network):
    async with network.clusters("a", "b") as (a, b):

        @b.answers("when")
        async def when(question):
            await asyncio.sleep(1)
            return b"%d" % network.now

        call = asyncio.create_task(a.ask("b", "when"))
        sleeping = network.create_task(b, asyncio.sleep(100))
        await asyncio.sleep(0.5)
        with network.pause(b):
            await asyncio.sleep(3)
        assert await call == b"3"
        await network.crash(b)
        assert sleeping.cancelled()
        assert not b.is_running
        await network.restart("b")
        await network.wait_agreed()


@on_asyncio
async def test_open_member_in_a_test_uses_the_network_and_leaves_gracefully(network):
    async with open_member("a") as a:
        async with open_member("b", join=["a"]):
            await a.wait_member("b")
        assert a.member("b").state == "left"
        assert network.running == ("a",)


@pytest.fixture
def _long_thread_wait(monkeypatch):
    """Keep a pause of the machine from using up the real time for which the clock waits."""
    monkeypatch.setattr("trio_gossip.testing.kit.loop.THREAD_WAIT", 60.0)


@pytest.mark.usefixtures("_long_thread_wait")
@on_asyncio
async def test_the_clock_stands_still_for_a_thread(network):
    async with network.clusters("a", "b") as (a, b):
        before = network.now
        await asyncio.to_thread(time.sleep, 0.02)
        await asyncio.to_thread(a.state.set, "x", b"1")
        assert network.now == before
        await asyncio.sleep(2)
        assert await asyncio.to_thread(b.state.get, "x", "a") == b"1"


@pytest.mark.long
@on_asyncio
async def test_virtual_time_advances_for_a_thread_that_waits_on_it(network):
    waiting = asyncio.run_coroutine_threadsafe(asyncio.sleep(0.05, 7), asyncio.get_running_loop())
    assert await asyncio.to_thread(waiting.result) == 7


def test_variables_apply_and_default_names_are_repeatable(monkeypatch):
    for name, value in {"JOIN": "a", "TAG": "role=web", "KEYRING": "/no/such/file"}.items():
        monkeypatch.setenv(f"TRIO_GOSSIP_{name}", value)

    async def main(_):
        async with open_member(cluster="shop", env=True):
            await asyncio.Event().wait()

    async def test():
        async with network.programs(main, "a", "b"), open_member(env=True) as own:
            await network.wait_agreed()
            return {each.name: each.tags["role"] for each in own.members()}

    network = AsyncioNetwork()
    assert network.run(test) == {"a": "web", "b": "web", "host-1": "web"}


def test_an_exception_in_a_program_propagates_to_the_test():
    async def main(name):
        async with open_member(name):
            await asyncio.sleep(5)
            raise KeyError(name)

    async def test():
        async with network.programs(main, "a"):
            await asyncio.sleep(10)

    network = AsyncioNetwork()
    with pytest.raises(KeyError):
        network.run(test)


def test_an_endless_wait_times_out():
    async def wait():
        await asyncio.Event().wait()

    with pytest.raises(
        TimeoutError, match=r"may be waiting forever, at .*on_asyncio.py:\d+ in wait"
    ):
        AsyncioNetwork().run(wait)


def digest_of(seed):
    async def play():
        network.lossy(0.1)
        beats = []
        async with network.programs(lambda name: count(name, beats), *"abc") as (a, *_):
            await network.wait_agreed()
            await asyncio.gather(*(a.ask(name, "slow") for name in "bc"))
            with network.pause("b"):
                await asyncio.to_thread(a.state.set, "x", b"1")
                await asyncio.sleep(7)
            await network.restart("c")
            await asyncio.sleep(10)
        network.trace.add(network.now, "note", "", "", "".join(beats))

    network = AsyncioNetwork(seed)
    network.run(play)
    return network.digest()


@pytest.mark.long
def test_the_same_seed_gives_the_same_trace():
    assert digest_of(1) == digest_of(1) != digest_of(2)


@pytest.mark.long
def test_an_unchanged_fastapi_app_runs_deterministically_as_three_members():
    httpx = pytest.importorskip("httpx")
    pytest.importorskip("fastapi")

    async def test():
        async with (
            network.cluster("10.0.0.2", tags={"role": "worker"}) as worker,
            network.apps("web_fastapi:app", "web-1", "web-2", "web-3") as site,
            httpx.AsyncClient(transport=httpx.ASGITransport(site)) as client,
        ):

            @worker.answers("shorten")
            async def shorten(question):
                await asyncio.sleep(2)
                return question.payload[:3]

            async def members(host):
                return sorted((await client.get(f"http://{host}/members")).json())

            await network.wait_agreed()
            assert await members("web-1") == ["10.0.0.2", "web-1", "web-2", "web-3"]
            assert (await client.get("http://web-2/shorten/gossip")).json() == "gos"

            with network.pause("web-2"), pytest.raises(TimeoutError):
                await asyncio.wait_for(members("web-2"), 3)

            in_flight = asyncio.create_task(client.get("http://web-3/shorten/gossip"))
            await asyncio.sleep(1)
            await network.crash("web-3")
            with pytest.raises(ConnectionResetError):
                await in_flight
            await network.cluster_of("web-1").wait_member("web-3", state="failed")
            assert await members("web-1") == ["10.0.0.2", "web-1", "web-2"]

            await network.restart("web-3")
            await network.wait_agreed()
            assert await members("web-3") == ["10.0.0.2", "web-1", "web-2", "web-3"]

    digests = set()
    for _ in range(2):
        network = AsyncioNetwork()
        network.run(test)
        digests.add(network.digest())
    assert len(digests) == 1


@on_asyncio
async def test_wait_agreed_raises_timeout_error(network):
    async with network.cluster("a"), network.cluster("b"):
        with pytest.raises(TimeoutError, match="a does not see b"):
            await network.wait_agreed(within=1)


@pytest.mark.long
@on_asyncio
async def test_terminate_finishes_calls_before_it_cancels_a_program(network):
    async with network.programs(lambda name: count(name, []), "a", "b") as (a, _):
        call = asyncio.create_task(a.ask("b", "slow"))
        await asyncio.sleep(2)
        await network.terminate("b")
        assert await call == b"b"
        assert a.member("b").state == "left"
        assert network.running == ("a",)


@on_asyncio
async def test_terminate_calls_the_programs_handler_and_kills_after_the_grace_period(network):
    async def main(name):
        stop = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
        async with open_member(name, join=["a"]):
            await stop.wait()
            await asyncio.sleep(2)
        sys.exit(0)

    handler = signal.getsignal(signal.SIGTERM)
    async with network.cluster("a") as a, network.programs(main, "b", "c"):
        assert signal.getsignal(signal.SIGTERM) is handler
        began = network.now
        await network.terminate("b")
        assert network.now >= began + 2
        with pytest.raises(TimeoutError, match="c was killed"):
            await network.terminate("c", grace=1)
        assert (a.member("b").state, a.member("c").state) == ("left", "alive")
        await network.terminate(a)
        assert network.running == ()


@on_asyncio
async def test_terminate_finishes_requests_before_the_lifespan_shuts_down(network):
    from starlette.applications import Starlette
    from starlette.routing import Mount

    log = []

    @asynccontextmanager
    async def lifespan(app):
        async with open_member("any"):
            yield
            log.append("shutdown")

    async def slow(scope, receive, send):
        await asyncio.sleep(3)
        log.append("response")

    def get():
        scope = {"type": "http", "path": "/", "headers": [(b"host", b"web:80")]}
        return asyncio.create_task(site(scope, None, None))

    async with network.apps(
        lambda: Starlette(routes=[Mount("", slow)], lifespan=lifespan), "web"
    ) as site:
        request = get()
        await asyncio.sleep(1)
        stopping = asyncio.create_task(network.terminate("web"))
        await asyncio.sleep(1)
        with pytest.raises(ConnectionRefusedError):
            await get()
        await asyncio.gather(request, stopping)
        assert log == ["response", "shutdown"]


@on_asyncio
async def test_the_watchdog_moves_a_job_away_from_a_hung_loop(network):
    runners = []

    async def job(name):
        runners.append(name)
        await asyncio.Event().wait()

    async with network.clusters("a", "b", job_patience=2.0) as members:
        for each in members:
            network.create_task(each, each.run_while_owner("key", job, each.local.name))
        await asyncio.sleep(2)
        (first,) = runners
        with network.hang(first):
            await asyncio.sleep(12)
            assert sorted(runners) == ["a", "b"]
            assert network.cluster_of(runners[1]).member(first).state == "alive"


@on_asyncio
async def test_a_pause_during_a_plain_route_takes_no_real_time(network):
    started, release = asyncio.Event(), threading.Event()
    loop = asyncio.get_running_loop()

    def route():
        loop.call_soon_threadsafe(started.set)
        return release.wait(60)

    async with network.cluster("a"):
        request = network.create_task("a", anyio.to_thread.run_sync(route))  # as Starlette does
        await started.wait()
        with network.pause("a"):
            release.set()
            await asyncio.sleep(1)
            assert not request.done()
            assert network._loop._working_since is None
        assert await request


@on_asyncio
async def test_only_the_port_of_the_network_arguments_is_used(network):
    options = {"keyring": "missing.keys", "tls_cert": "missing.pem", "join": ["a:7000"]}
    options["tls_watch"] = True
    async with (
        open_member("a", "127.0.0.1:7000", label="x", **options),
        open_member("b", "127.0.0.1:0", label="y", **options) as b,
    ):
        assert str(b.member("a").address) == "a:7000"
        assert (await b.reload_certificates()).year == 9999


@on_asyncio
async def test_a_block_that_raises_stops_its_member_without_a_graceful_leave(network):
    async with open_member("a") as a:
        with pytest.raises(KeyError):
            async with open_member("b", join=["a"]):
                raise KeyError
        await a.wait_member("b", state="failed")


async def idle(name):
    await asyncio.Event().wait()


async def open_two(name):
    async with open_member("x"), open_member("y"):
        pass


async def use_a_thread(name):
    start_member(name, "127.0.0.1:0").close()


@pytest.mark.parametrize(
    ("method", "source", "error", "text"),
    [
        ("programs", idle, TimeoutError, "has not opened a member"),
        ("programs", lambda name: asyncio.sleep(0), RuntimeError, "without calling open_member"),
        ("programs", open_two, RuntimeError, "second member"),
        ("programs", use_a_thread, RuntimeError, "use open_member"),
        ("programs", len, TypeError, "must be an async function"),
        ("programs", "main", TypeError, "the async function itself"),
        ("apps", lambda scope, receive, send: None, TypeError, "its own application"),
        ("apps", "json", ValueError, "module:attribute"),
        ("apps", "no_such_module:app", ModuleNotFoundError, "no_such_module"),
    ],
)
def test_a_mistake_gives_a_clear_error(method, source, error, text):
    async def test():
        async with getattr(network, method)(source, "a"):
            await asyncio.sleep(1)

    network = AsyncioNetwork()
    with pytest.raises(error, match=text):
        network.run(test)
