"""Contract rules for closing and statistics."""

from contextlib import suppress

import trio
import trio.testing

from trio_gossip.testing.contract.base import Outcome, Rules, raises, rule
from trio_gossip.transport import Packet, Transport


class ClosingRules(Rules):
    """Rules that closing is final and wakes all waiters, and that statistics are snapshots."""

    @rule("After aclose, every call raises ClosedResourceError, and the peers are unharmed.")
    async def test_after_closing_every_call_is_refused_and_the_peer_lives_on(
        self, left: Transport, right: Transport
    ) -> None:
        async with left as entered:
            assert entered is left
        closed = trio.ClosedResourceError
        raises(closed, lambda: left.send_packet(b"x", right.local_address))
        await self.raises_async(closed, left.receive_packets)
        await self.raises_async(closed, left.accept_stream)
        await self.raises_async(closed, lambda: left.open_stream(right.local_address))
        for poll in (left.receive_packets_nowait, left.refusals_nowait):
            with suppress(closed):
                assert poll() == []  # the behaviour of the default implementation
        right.send_packet(b"to nobody", left.local_address)
        right.send_packet(b"me", right.local_address)
        assert await self.receive(right, 1) == [Packet(b"me", right.local_address)]

    @rule("aclose wakes tasks that wait to receive or accept, with ClosedResourceError.")
    async def test_closing_wakes_those_that_wait(self, left: Transport, right: Transport) -> None:
        waiters: list[Outcome[object]] = [
            Outcome(left.receive_packets),
            Outcome(left.accept_stream),
        ]
        with trio.fail_after(self.seconds_max):
            async with trio.open_nursery() as nursery:
                for waiter in waiters:
                    nursery.start_soon(waiter.run)
                await trio.testing.wait_all_tasks_blocked()
                await left.aclose()
        assert [type(waiter.error) for waiter in waiters] == [trio.ClosedResourceError] * 2

    @rule("aclose can be called twice, and is a checkpoint each time.")
    async def test_closing_twice_is_fine_and_a_checkpoint(
        self, left: Transport, right: Transport
    ) -> None:
        for _ in range(2):
            with trio.testing.assert_checkpoints():
                await left.aclose()

    @rule("aclose closes the transport even if it is cancelled.")
    async def test_a_cancelled_close_closes_all_the_same(
        self, left: Transport, right: Transport
    ) -> None:
        await trio.aclose_forcefully(left)
        raises(trio.ClosedResourceError, lambda: left.send_packet(b"x", right.local_address))
        await self.raises_async(trio.ClosedResourceError, left.accept_stream)

    @rule("statistics returns None, or a snapshot that later traffic does not change.")
    async def test_statistics_are_a_snapshot(self, left: Transport, right: Transport) -> None:
        before = left.statistics()
        original = repr(before)
        left.send_packet(b"x", right.local_address)
        await self.receive(right, 1)
        assert repr(before) == original
