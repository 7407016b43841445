"""Errors propagate unwrapped, wherever they were raised, and the cluster stops after them."""

import contextlib
import errno
from threading import Thread

import pytest
import trio
import trio.testing

from tests.drivers import driver_of
from tests.runtime.world import catching, config_of, seed_of, soon
from tests.runtime.wrapping import WrappedTransport
from trio_gossip import GossipError, JoinError, LocalProtocolError, open_cluster, serve_cluster


class Dying(WrappedTransport):
    """A transport that works until it is set to fail; the next call of one method then raises."""

    def __init__(self, inner, method):
        super().__init__(inner)
        self.method = method
        self.error = OSError(errno.EIO, "the network card caught fire")
        self.is_dead = trio.Event()

    def _check(self, method):
        if self.is_dead.is_set() and method == self.method:
            raise self.error

    async def _until_dead(self, method, call):
        result = []
        async with trio.open_nursery() as nursery:

            @nursery.start_soon
            async def work():
                result.append(await call())
                nursery.cancel_scope.cancel()

            if method == self.method:
                await self.is_dead.wait()
                nursery.cancel_scope.cancel()
        if not result:
            raise self.error
        return result[0]

    async def receive_packets(self):
        return await self._until_dead("receive_packets", self.inner.receive_packets)

    async def accept_stream(self):
        return await self._until_dead("accept_stream", self.inner.accept_stream)

    def send_packet(self, *arguments):
        self._check("send_packet")
        self.inner.send_packet(*arguments)

    def receive_packets_nowait(self):
        self._check("receive_packets_nowait")
        return self.inner.receive_packets_nowait()

    def refusals_nowait(self):
        self._check("refusals_nowait")
        return self.inner.refusals_nowait()


# -- the body of open_cluster ----------------------------------------------------------------------


class Custom(BaseException):
    """An error that does not derive from Exception."""


@pytest.mark.parametrize(
    "error",
    [
        KeyError("x"),
        StopIteration(),
        StopAsyncIteration(),
        RuntimeError(),
        Custom(),
        KeyboardInterrupt(),
        SystemExit(3),
        ExceptionGroup("two", [KeyError(), ValueError()]),
        ExceptionGroup("one", [KeyError()]),
        JoinError("none", [OSError()]),
    ],
    ids=lambda error: type(error).__name__,
)
async def test_an_error_in_the_block_propagates_unwrapped(world, error):
    context = OSError("the reason")
    async with world.network.transport("10.0.0.1") as transport:
        with catching() as caught:
            async with open_cluster(config_of("a"), transport):
                try:
                    raise context
                except OSError:
                    raise error  # noqa: B904 - the context is what is tested
    if isinstance(error, BaseExceptionGroup):  # trio copies exception groups as they propagate
        assert type(caught[0]) is type(error)
        assert caught[0].exceptions == error.exceptions
        assert caught[0].message == error.message
    else:
        assert caught == [error]
    assert caught[0].__context__ is context


async def test_a_transport_error_and_a_block_error_are_raised_as_a_group(world):
    transport = Dying(world.network.transport("10.0.0.1"), "receive_packets")
    async with transport:
        with pytest.RaisesGroup(OSError, KeyError) as caught:
            async with open_cluster(config_of("a"), transport):
                transport.is_dead.set()
                try:
                    await trio.sleep_forever()
                finally:
                    raise KeyError
    assert transport.error in caught.value.exceptions


async def test_an_external_cancellation_is_clean(world):
    async with world.network.transport("10.0.0.1") as transport:
        tasks = trio.lowlevel.current_statistics().tasks_living
        with trio.move_on_after(3) as scope:
            async with open_cluster(config_of("a"), transport):
                await trio.sleep_forever()
        assert scope.cancelled_caught
        assert trio.lowlevel.current_statistics().tasks_living == tasks


async def test_a_cancel_scope_inside_the_block_does_not_prevent_a_graceful_leave(world):
    async with world.network.transport("10.0.0.1") as transport:
        async with open_cluster(config_of("a"), transport) as cluster:
            with trio.move_on_after(1):
                await trio.sleep_forever()
        assert cluster.local.state == "left"


async def test_an_error_during_an_external_cancellation_propagates_unwrapped(world):
    """Sibling tasks are cancelled too, which must not wrap the error in a group."""
    error = KeyError("x")
    async with world.network.transport("10.0.0.1") as transport:
        with catching() as caught, trio.move_on_after(3):
            async with open_cluster(config_of("a"), transport):
                try:
                    await trio.sleep_forever()
                finally:
                    raise error
    assert caught == [error]


# -- the transport ---------------------------------------------------------------------------------


METHODS = [
    "receive_packets",
    "accept_stream",
    "send_packet",
    "receive_packets_nowait",
    "refusals_nowait",
]


@pytest.mark.long
@pytest.mark.parametrize("method", METHODS)
async def test_a_transport_error_propagates_unwrapped_from_open_cluster(world, method):
    await world.start("b")
    async with Dying(world.network.transport("10.0.0.1"), method) as transport:
        with catching() as caught:
            async with open_cluster(config_of("a"), transport) as a:
                await a.join([seed_of("b")])
                transport.is_dead.set()
                await soon(trio.sleep_forever)
    assert caught == [transport.error]


@pytest.mark.long
@pytest.mark.parametrize("method", METHODS)
async def test_a_transport_error_propagates_unwrapped_from_serve_cluster(world, method):
    await world.start("b")
    transport = Dying(world.network.transport("10.0.0.1"), method)

    async def serve(*, task_status):
        with catching() as caught:
            await serve_cluster(config_of("a"), transport, task_status=task_status)
        assert caught == [transport.error]

    async with transport, trio.open_nursery() as nursery:
        a = await nursery.start(serve)
        await a.join([seed_of("b")])
        with a.events() as events:
            transport.is_dead.set()
            assert [event async for event in events] == []
    with pytest.raises(GossipError, match="has stopped"):
        a.broadcast(b"")


async def test_closing_the_transport_while_connecting_raises_a_single_error(world):
    """Every stream that is being opened fails too, but the errors do not form a group."""
    world.network.partition("10.0.0.1", "10.0.0.2")
    transport = world.network.transport("10.0.0.1")

    async def close_transport():
        async with open_cluster(config_of("a"), transport) as a, trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(a.join, [seed_of("b")])
            await trio.sleep(1)
            await transport.aclose()
            await trio.sleep(1)

    with pytest.raises(trio.ClosedResourceError):
        await close_transport()


@pytest.mark.long
@pytest.mark.parametrize("number", range(8))  # trio runs tasks in any order
async def test_a_pending_call_adds_no_error_when_the_transport_is_closed(world, number):
    """The pending call must not report the stop before the block receives its cause."""
    await world.start("b")
    transport = world.network.transport("10.0.0.1")

    async def close_transport():
        async with open_cluster(config_of("a"), transport) as a, trio.open_nursery() as nursery:
            await a.join([seed_of("b")])
            world.network.partition("10.0.0.1", "10.0.0.2")
            nursery.start_soon(a.ping, "b")
            await trio.sleep(0.01 * (1 + number))
            await transport.aclose()

    with pytest.raises(trio.ClosedResourceError):
        await close_transport()


@pytest.mark.long
async def test_a_second_cluster_on_one_transport_ends_with_one_error(world):
    """The packet task and the stream task both fail, but the errors do not form a group."""
    a, b = await world.cluster_of("ab")
    with pytest.raises(trio.BusyResourceError):
        async with open_cluster(config_of("c"), world.lives["a"].transport):
            await trio.sleep(1)
    assert await a.ping("b") + await b.ping("a") > 0


@pytest.mark.long
async def test_a_call_from_a_thread_is_rejected_and_the_cluster_keeps_running(world):
    a, b = await world.cluster_of("ab")
    errors = []

    def work():
        for call in (lambda: a.state.set("progress", b"1"), lambda: a.broadcast(b"done")):
            try:
                call()
            except RuntimeError as error:  # trio's "must be called from async context"
                errors.append(type(error))

    thread = Thread(target=work)
    thread.start()
    thread.join()
    assert errors == [RuntimeError] * 2
    a.update_meta(b"alive")
    await trio.sleep(60)
    assert [member.meta for member in b.members() if member.name == "a"] == [b"alive"]
    await soon(a.leave)


async def test_an_interrupted_call_stops_the_cluster_and_later_calls_do_not_hang(
    world, monkeypatch
):
    """This simulates a Ctrl-C in the middle of a call, which the block catches."""
    transport = world.network.transport("10.0.0.1")

    def interrupted(*_, **__):
        raise KeyboardInterrupt

    async def call_after_interrupt():
        async with transport, open_cluster(config_of("a"), transport) as a:
            monkeypatch.setattr(type(driver_of(a).engine), "update_meta", interrupted)
            with pytest.raises(KeyboardInterrupt):
                a.update_meta(b"new")
            with pytest.raises(GossipError, match="has stopped"):
                await soon(a.ping, "a")

    with pytest.raises(GossipError, match="has stopped"):
        await call_after_interrupt()


# -- internal errors that stop a cluster ---------------------------------------------------------


async def outcome_of(world, admit, seconds=60):
    """Join c and then b to a cluster with the ``admit`` hook; return the outcome of its block."""
    outcome = []

    async def live(*, task_status):
        async with world.network.transport("10.0.0.1") as transport:
            with catching() as caught:
                async with open_cluster(config_of("a", admit=admit), transport):
                    task_status.started()
                    await trio.sleep(seconds)
            outcome.extend(caught)

    b, _ = await world.cluster_of("bc")
    async with trio.open_nursery() as nursery:
        await nursery.start(live)
        with contextlib.suppress(JoinError):
            await b.join([seed_of("a")])
    return outcome


ERRORS = [
    KeyError("x"),
    OSError("full"),
    trio.BrokenResourceError(),
    trio.ClosedResourceError(),
]


@pytest.mark.long
@pytest.mark.parametrize("error", ERRORS, ids=lambda error: type(error).__name__)
@pytest.mark.parametrize("about", ["b", "c"])
async def test_an_error_in_the_admit_hook_is_logged_once(world, error, about, caplog):
    """For a third member, the hook runs during a stream write, where an OSError must not be
    mistaken for an error of that stream.
    """

    def admit(member):
        if member.name == about:
            raise error
        return True

    assert await outcome_of(world, admit, seconds=5) == []
    [record] = [record for record in caplog.records if record.levelname == "ERROR"]
    assert f"failed for {about}, which is refused: {error!r}" in record.getMessage()
    assert record.exc_info[1] is error


@pytest.mark.long
@pytest.mark.parametrize("about", ["b", "c"])
async def test_an_interrupt_in_the_admit_hook_stops_the_cluster(world, about):
    error = KeyboardInterrupt()  # if swallowed, the program would continue without its cluster
    raised = []

    def admit(member):
        if member.name == about:
            raised.append(trio.current_time())
            raise error
        return True

    assert await outcome_of(world, admit) == [error]
    assert len(raised) == 1  # the cluster stopped at the first error


# -- calls that wait when the cluster stops --------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("call", ["join", "leave", "ping", "send_reliable", "wait_member"])
async def test_a_pending_call_raises_when_the_cluster_stops(world, call):
    """No task remains to complete the call, so it must fail instead of hanging."""
    a, _ = await world.cluster_of("ab")
    world.network.partition("10.0.0.1", "10.0.0.2")
    arguments = {
        "join": ([seed_of("b")],),
        "leave": (),
        "ping": ("b",),
        "send_reliable": ("b", b"x"),
        "wait_member": ("nobody",),
    }
    ended = trio.Event()
    async with trio.open_nursery() as nursery:

        @nursery.start_soon
        async def wait():
            with pytest.raises(GossipError, match="stopped"):
                await soon(getattr(a, call), *arguments[call])
            ended.set()

        await trio.testing.wait_all_tasks_blocked()
        await world.kill("a")
        await trio.testing.wait_all_tasks_blocked()
        assert ended.is_set()
        nursery.cancel_scope.cancel()


async def test_a_config_that_exceeds_the_transports_packet_limit_is_rejected(world):
    small = WrappedTransport(world.network.transport("10.0.0.1"))
    async with small:
        with pytest.raises(GossipError, match="do not fit a packet"):
            async with open_cluster(
                config_of("a" * 255, meta=bytes(512), packet_bytes_max=900), Small(small)
            ):
                pytest.fail("the block must not be entered")


class Small(WrappedTransport):
    @property
    def packet_limit(self):
        return 500


@pytest.mark.long
async def test_a_join_of_several_seeds_ends_with_one_error_when_the_cluster_stops(world):
    """A group with one error per seed would escape ``except GossipError``."""
    a = await world.start("a")
    await world.cluster_of("bc")
    world.network.partition("10.0.0.1", ["10.0.0.2", "10.0.0.3"])
    async with trio.open_nursery() as nursery:

        @nursery.start_soon
        async def wait():
            with pytest.raises(LocalProtocolError, match="the cluster has stopped"):
                await soon(a.join, [seed_of("b"), seed_of("c")])

        await trio.testing.wait_all_tasks_blocked()
        await world.kill("a")
