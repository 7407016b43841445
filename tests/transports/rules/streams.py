"""Contract rules for streams: dialling, accepting, data transfer and closing."""

import contextlib

import trio
import trio.testing

from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import DialFailure
from trio_gossip.transport import Packet, abort_stream, classify_dial_error, watch_stream

from .base import Outcome, Rules, raises_async


async def close(*streams):
    """Close streams immediately, even if data is in flight."""
    for stream in streams:
        await trio.aclose_forcefully(stream)


class DiallingRules(Rules):
    """Rules that streams can be opened, refused and cancelled, and are never lost.

    The failure detector uses the outcome of a dial to distinguish a dead process from a stalled
    process.
    """

    async def test_a_dial_tells_once_that_it_is_connected_before_it_is_open(self, left, right):
        callbacks, accepted = [], []

        async def accept():
            accepted.extend(await right.accept_stream())
            await accepted[0].receive_some(1)  # some transports handshake on the first read

        with trio.fail_after(self.seconds_max):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(accept)
                address = right.local_address
                ours = await left.dial(address, "right", lambda: callbacks.append("connected"))
                assert callbacks == ["connected"]
                await ours.send_all(b"x")
        theirs, source = accepted
        assert type(source) is Address
        assert source.host == left.local_address.host
        await close(ours, theirs)

    async def test_a_dial_is_connected_also_while_nobody_accepts(self, left, right):
        """The host of a stalled process still completes the connection, but nothing more
        happens.
        """
        async with trio.open_nursery() as nursery:
            connected = trio.Event()

            @nursery.start_soon
            async def _():
                await close(await left.dial(right.local_address, None, connected.set))

            with trio.fail_after(self.seconds_max):
                await connected.wait()
            nursery.cancel_scope.cancel()

    async def test_a_dial_to_nobody_is_refused_and_was_never_connected(self, left, right):
        nobody = await self.address_of_nobody((left, right))
        callbacks = []
        for dial in (
            lambda: left.dial(nobody, None, lambda: callbacks.append("connected")),
            lambda: left.open_stream(nobody),
        ):
            outcome = Outcome(dial)
            with trio.fail_after(self.seconds_max):
                await outcome.run()
            assert isinstance(outcome.error, OSError)
            assert classify_dial_error(outcome.error) is DialFailure.REFUSED
        assert callbacks == []

    async def test_a_cancelled_dial_leaves_the_transport_in_order(self, left, right):
        for timeout in (0, 0.05):
            with trio.move_on_after(timeout):
                await close(await left.open_stream(right.local_address))
            with trio.move_on_after(0.2):  # a dial cancelled during its handshake may never arrive
                await close((await right.accept_stream())[0])
        await close(*await self.connect(left, right))

    async def test_a_cancelled_accept_loses_no_stream(self, left, right):
        """Every successful dial is accepted, however often the accepting task is cancelled."""
        accepted, dialled = [], []

        async def accept():
            accepted.append((await right.accept_stream())[0])

        for index in range(30):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(accept)
                await trio.testing.wait_all_tasks_blocked()
                dialled.append(await left.open_stream(right.local_address))
                if index % 2:
                    await trio.lowlevel.checkpoint()
                nursery.cancel_scope.cancel()
        with trio.fail_after(self.seconds_max):
            while len(accepted) < len(dialled):
                await accept()
        for number, stream in enumerate(dialled):
            await stream.send_all(bytes([number]))
        seen = [await self.read(stream, 1) for stream in accepted]
        assert sorted(seen) == [bytes([number]) for number in range(len(dialled))]
        await close(*accepted, *dialled)

    async def test_a_second_accepter_is_turned_away(self, left, right):
        async with trio.open_nursery() as nursery:
            first = Outcome(right.accept_stream)
            nursery.start_soon(first.run)
            await trio.testing.wait_all_tasks_blocked()
            await raises_async(trio.BusyResourceError, right.accept_stream)
            ours = await left.open_stream(right.local_address)
        assert first.value is not None
        await close(ours, first.value[0])

    async def test_a_peer_that_vanishes_harms_nobody(self, left, right):
        """A peer that dials, sends and closes immediately causes no exception."""
        for _ in range(5):
            async with self.open_pair() as (guest, _other):
                ours = await guest.open_stream(right.local_address)
                guest.send_packet(b"bye", right.local_address)
                await close(ours)
        with trio.fail_after(self.seconds_max):
            for _ in range(5):
                await close((await right.accept_stream())[0])


class StreamRules(Rules):
    """Rules that both ends of a stream can rely on."""

    async def test_the_streams_keep_the_rules_of_trio(self, left, right):
        async def maker():
            return await self.connect(left, right)

        await trio.testing.check_two_way_stream(maker, None)

    async def test_a_megabyte_crosses_unaltered_and_a_slow_reader_holds_the_writer(
        self, left, right
    ):
        data = bytes(range(256)) * 4096
        ours, theirs = await self.connect(left, right)

        async def write():
            async with ours:
                await ours.send_all(data)

        async with theirs, trio.open_nursery() as nursery:
            nursery.start_soon(write)
            assert await self.read(theirs, len(data) + 1) == data

    async def test_many_streams_at_once_stay_apart(self, left, right):
        responses = {}

        async def serve_one(stream):
            async with stream:
                await stream.send_all(await self.read(stream, 1) * 3)

        async def serve(nursery):
            while True:
                stream, _ = await right.accept_stream()
                nursery.start_soon(serve_one, stream)

        async def request(number):
            async with await left.open_stream(right.local_address) as stream:
                await stream.send_all(bytes([number]))
                responses[number] = await self.read(stream, 3)

        with trio.fail_after(self.seconds_max):
            async with trio.open_nursery() as servers:
                servers.start_soon(serve, servers)
                async with trio.open_nursery() as clients:
                    for number in range(50):
                        clients.start_soon(request, number)
                servers.cancel_scope.cancel()
        assert responses == {number: bytes([number]) * 3 for number in range(50)}

    async def test_an_idle_stream_that_is_watched_goes_on_as_any_other(self, left, right):
        ours, theirs = await self.connect(left, right)
        async with ours, theirs:
            assert watch_stream(ours, 1.0) in (True, False)
            assert watch_stream(theirs, 30.0) in (True, False)
            left.send_packet(b"datagram", right.local_address)  # they share one address
            assert await self.receive(right, 1) == [Packet(b"datagram", left.local_address)]
            await ours.send_all(b"last words")
            await ours.aclose()
            assert await self.read(theirs, 11) == b"last words"

    async def test_an_aborted_stream_is_closed_here_and_over_for_the_peer(self, left, right):
        for is_cancelled in (False, True):
            ours, theirs = await self.connect(left, right)
            with trio.CancelScope() as scope:
                if is_cancelled:
                    scope.cancel()
                await abort_stream(ours)
            await abort_stream(ours)  # aborting twice has no effect
            await raises_async(trio.ClosedResourceError, lambda: ours.send_all(b"x"))
            await raises_async(trio.ClosedResourceError, lambda: ours.receive_some(1))
            with contextlib.suppress(trio.BrokenResourceError):  # on transports with resets
                assert await self.read(theirs, 1) == b""
            await close(theirs)
