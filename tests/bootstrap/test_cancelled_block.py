"""On trio, a block that is cancelled or exits with 0 is a leave, and an error is a failure."""

from contextlib import asynccontextmanager, suppress

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import Config, GossipError, MemberFailed, MemberLeft, open_cluster, open_member
from trio_gossip._bootstrap.security import Security
from trio_gossip.transport import TransportWrapper
from trio_gossip_transports import MemoryNetwork

HERE = "127.0.0.1:0"


async def cancel_while_waiting(scope):
    scope.cancel()
    await trio.sleep_forever()


async def cancel_as_the_last_step(scope):
    scope.cancel()


async def cancel_a_nursery(scope):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.sleep_forever)
        await cancel_while_waiting(scope)


async def raise_while_cancelled(scope):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.sleep_forever)
        scope.cancel()
        raise LookupError


def raising(error):
    async def end(_scope):
        raise error

    return end


def raising_group(*errors):
    return raising(BaseExceptionGroup("outer", [BaseExceptionGroup("inner", errors)]))


ENDS = pytest.mark.parametrize(
    ("end", "expected"),
    [
        (cancel_while_waiting, MemberLeft),
        (cancel_as_the_last_step, MemberLeft),
        (cancel_a_nursery, MemberLeft),
        pytest.param(raise_while_cancelled, MemberFailed, marks=pytest.mark.long),
        pytest.param(raising(SystemExit()), MemberLeft, marks=pytest.mark.long),
        (raising(SystemExit(0)), MemberLeft),
        pytest.param(
            raising_group(SystemExit(0), SystemExit()), MemberLeft, marks=pytest.mark.long
        ),
        *(
            pytest.param(end, MemberFailed, marks=pytest.mark.long)
            for end in (
                raising(SystemExit(3)),
                raising(SystemExit("")),
                raising_group(SystemExit(0), SystemExit(3)),
                raising_group(SystemExit(0), LookupError()),
            )
        ),
    ],
)


async def watch_the_end(a, block, end):
    with a.events() as events, trio.fail_after(60):
        try:
            with trio.CancelScope() as scope:
                async with block:
                    await a.wait_member("b")
                    await end(scope)
        except* (LookupError, SystemExit):
            pass
        async for event in events:
            if isinstance(event, MemberLeft | MemberFailed):
                return type(event)
    return None


@pytest.mark.long
@ENDS
@pytest.mark.sockets
async def test_the_others_see_how_a_block_ended(end, expected):
    async with open_member("a", HERE, leave_linger=0.0) as a:
        block = open_member("b", HERE, join=[a.local.address])
        assert await watch_the_end(a, block, end) is expected


@pytest.mark.long
@ENDS
async def test_the_kit_shows_the_same_end(gossip_network, end, expected):
    async with gossip_network.clusters("a") as (a,):
        assert await watch_the_end(a, open_member("b", join=["a"]), end) is expected


@pytest.mark.long
@pytest.mark.parametrize("end", [cancel_while_waiting, raise_while_cancelled])
async def test_a_paused_member_fails_when_its_block_is_interrupted(gossip_network, end):
    async def pause_and_end(scope):
        gossip_network.pause("b")
        await end(scope)

    async with gossip_network.clusters("a") as (a,):
        assert await watch_the_end(a, open_member("b", join=["a"]), pause_and_end) is MemberFailed


@pytest.mark.sockets
async def test_the_leave_does_not_hide_the_error_that_stopped_a_member():
    async def crash():
        raise LookupError

    async def run():
        async with open_member("a", HERE) as a:
            driver_of(a).nursery.start_soon(crash)
            await trio.sleep_forever()

    with pytest.RaisesGroup(LookupError, allow_unwrapped=True, flatten_subgroups=True):
        await run()


@pytest.mark.long
@pytest.mark.sockets
async def test_an_interrupted_block_ends_if_its_leave_raises_an_error_after_the_drain(monkeypatch):
    has_begun = trio.Event()

    def crash(*_, **__):
        raise LookupError

    async def job():
        has_begun.set()
        await trio.sleep_forever()

    async def run():
        async with open_member("a", HERE) as a:
            a.add_singleton("job", job)  # something to drain
            await has_begun.wait()
            monkeypatch.setattr(type(driver_of(a).engine), "leave", crash)
            raise KeyboardInterrupt

    with pytest.RaisesGroup(KeyboardInterrupt, LookupError, flatten_subgroups=True):
        await run()


class Fragile(TransportWrapper):
    """A transport that fails when it is told to."""

    def __init__(self):
        super().__init__(MemoryNetwork().transport("10.0.0.1"))
        self._accepting = trio.CancelScope()
        self.is_closed = False

    async def open(self):
        return self

    def fail(self):
        self._accepting.cancel()

    async def accept_stream(self):
        if not self._accepting.cancel_called:
            with trio.CancelScope() as self._accepting:
                return await super().accept_stream()
        raise OSError("the broker has gone")

    async def aclose(self):
        self.is_closed = True
        await super().aclose()


async def cancel_during_a_call(block, during_drain):
    """Cancel a member's block while its handler runs, and return whether the scope caught that."""
    has_begun = trio.Event()

    async def work(_):
        has_begun.set()
        await trio.sleep(1)
        during_drain()
        await trio.sleep(1)

    async def ask(member):
        with suppress(GossipError):
            await member.ask("a", "work")

    async with trio.open_nursery() as nursery:
        with trio.CancelScope() as scope:
            async with block as member:
                member.answers("work")(work)
                nursery.start_soon(ask, member)
                await has_begun.wait()
                await cancel_while_waiting(scope)
    return scope.cancelled_caught


@pytest.mark.long
async def test_a_crash_during_the_drain_of_a_cancelled_block_is_raised():
    transport = Fragile()
    block = open_member("a", transport=transport.open)
    with pytest.RaisesGroup(pytest.RaisesExc(OSError, match="broker"), flatten_subgroups=True):
        await cancel_during_a_call(block, transport.fail)
    assert transport.is_closed


@pytest.mark.long
async def test_a_cancelled_block_without_a_crash_ends_quietly(caplog):
    transport = Fragile()
    assert await cancel_during_a_call(open_member("a", transport=transport.open), lambda: None)
    assert transport.is_closed
    assert "crashed" not in caplog.text


@pytest.mark.long
async def test_a_crash_is_logged_if_the_program_closes_the_transport_in_a_cancelled_scope(caplog):
    transport = Fragile()

    @asynccontextmanager
    async def block():
        async with transport, open_cluster(Config(name="a"), transport) as member:
            yield member

    assert await cancel_during_a_call(block(), transport.fail)
    assert "OSError: the broker has gone" in caplog.text


async def test_a_crash_without_a_cancellation_is_raised_and_not_logged(caplog):
    transport = Fragile()

    async def run():
        async with open_member("a", transport=transport.open):
            transport.fail()
            await trio.sleep_forever()

    with pytest.raises(OSError, match="broker"):
        await run()
    assert "crashed" not in caplog.text


@pytest.mark.parametrize("error", [LookupError, SystemExit, KeyboardInterrupt])
async def test_the_error_of_a_cancelled_block_reaches_the_program(error):
    async def run():
        with trio.CancelScope() as scope:
            async with open_member("a", transport=Fragile().open):
                scope.cancel()
                raise error

    with pytest.raises(error):
        await run()


async def test_an_error_of_a_cancelled_start_reaches_the_program(monkeypatch):
    transport = Fragile()
    scope = trio.CancelScope()

    def wrap(*_):
        scope.cancel()
        raise LookupError

    monkeypatch.setattr(Security, "wrap", wrap)
    with pytest.raises(LookupError), scope:
        async with open_member("a", transport=transport.open):
            pass
    assert transport.is_closed
