"""A cancelled block of ``open_member`` is a leave on trio, and one that raises is a failure."""

import pytest
import trio

from trio_gossip import MemberFailed, MemberLeft, open_member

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


ENDS = pytest.mark.parametrize(
    ("end", "expected"),
    [
        (cancel_while_waiting, MemberLeft),
        (cancel_as_the_last_step, MemberLeft),
        (cancel_a_nursery, MemberLeft),
        pytest.param(raise_while_cancelled, MemberFailed, marks=pytest.mark.long),
    ],
)


async def watch_the_end(a, block, end):
    with a.events() as events, trio.fail_after(60):
        try:
            with trio.CancelScope() as scope:
                async with block:
                    await a.wait_member("b")
                    await end(scope)
        except* LookupError:
            pass
        async for event in events:
            if isinstance(event, MemberLeft | MemberFailed):
                return type(event)
    return None


@ENDS
@pytest.mark.sockets
async def test_the_others_see_how_a_block_ended(end, expected):
    async with open_member("a", HERE) as a:
        block = open_member("b", HERE, join=[a.local.address])
        assert await watch_the_end(a, block, end) is expected


@ENDS
async def test_the_kit_shows_the_same_end(gossip_network, end, expected):
    async with gossip_network.clusters("a") as (a,):
        assert await watch_the_end(a, open_member("b", join=["a"]), end) is expected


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
            a._driver.nursery.start_soon(crash)
            await trio.sleep_forever()

    with pytest.RaisesGroup(LookupError, allow_unwrapped=True, flatten_subgroups=True):
        await run()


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
            monkeypatch.setattr(type(a._driver.engine), "leave", crash)
            raise KeyboardInterrupt

    with pytest.RaisesGroup(KeyboardInterrupt, LookupError, flatten_subgroups=True):
        await run()
