"""Presence under asyncio and with threads, on loopback."""

import asyncio

import pytest

from trio_gossip import LocalProtocolError, Present, open_member, start_member

pytestmark = pytest.mark.sockets


def test_under_asyncio_a_block_needs_no_await_and_changes_end_with_the_member():
    async def main():
        async with (
            asyncio.timeout(60),
            open_member("a", "127.0.0.1:0") as a,
            open_member("b", "127.0.0.1:0", join=[a.local.address]) as b,
        ):
            with b.presence.changes("lobby") as lists:
                assert await anext(lists) == ()
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(anext(lists), 0.01)
                with a.presence.enter_json("lobby", "ann", {"tab": 1}):
                    (ann,) = await anext(lists)
                    assert (ann.who, ann.member, ann.json()) == ("ann", "a", {"tab": 1})
                assert a.presence.list("lobby") == await anext(lists) == ()
            lists = b.presence.changes("empty")
            await anext(lists)
            waiting = asyncio.ensure_future(anext(lists, "ended"))
        assert await asyncio.wait_for(waiting, 60) == "ended"

    asyncio.run(main())


def test_with_threads_a_block_may_outlive_its_member():
    with start_member("a", "127.0.0.1:0") as a, a.within(60).presence.changes("lobby") as lists:
        assert next(lists) == ()
        b = start_member("b", "127.0.0.1:0", join=[a.local.address])
        with b, b.presence.enter("lobby", "bob"):
            assert next(lists) == a.presence.list("lobby") == (Present("bob", "b", b""),)
            b.close()
            assert next(lists) == ()
        with pytest.raises(LocalProtocolError, match="stopped"), b.presence.enter("lobby", "late"):
            pass
