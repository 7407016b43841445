"""Contract rules for streams: dialling, accepting, data transfer and closing."""

import contextlib
from functools import partial

import trio
import trio.testing

from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import DialFailure
from trio_gossip.testing.contract.base import Outcome, Rules, rule
from trio_gossip.transport import Packet, Transport, abort_stream, classify_dial_error, watch_stream


async def close(*streams: trio.abc.Stream) -> None:
    """Close streams immediately, even if data is in flight."""
    for stream in streams:
        await trio.aclose_forcefully(stream)


class DiallingRules(Rules):
    """Rules that streams can be opened, refused and cancelled, and are never lost.

    The failure detector uses the outcome of a dial to distinguish a dead process from a stalled
    process.
    """

    @rule(
        "dial calls connected once before it returns, and accept_stream reports the caller's host."
    )
    async def test_a_dial_tells_once_that_it_is_connected_before_it_is_open(
        self, left: Transport, right: Transport
    ) -> None:
        callbacks: list[str] = []
        accepted: list[tuple[trio.abc.Stream, Address]] = []

        async def accept() -> None:
            stream, source = await right.accept_stream()
            accepted.append((stream, source))
            await stream.receive_some(1)  # some transports handshake on the first read

        with trio.fail_after(self.seconds_max):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(accept)
                address = right.local_address
                ours = await left.dial(address, "right", lambda: callbacks.append("connected"))
                assert callbacks == ["connected"]
                await ours.send_all(b"x")
        [(theirs, source)] = accepted
        assert type(source) is Address
        assert source.host == left.local_address.host
        await close(ours, theirs)

    @rule("dial calls connected even if the peer is not accepting, as when it is paused.")
    async def test_a_dial_is_connected_also_while_nobody_accepts(
        self, left: Transport, right: Transport
    ) -> None:
        connected = trio.Event()

        async def dial() -> None:
            await close(await left.dial(right.local_address, None, connected.set))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(dial)
            with trio.fail_after(self.seconds_max):
                await connected.wait()
            nursery.cancel_scope.cancel()

    @rule("A dial to nobody raises OSError with ECONNREFUSED, and never calls connected.")
    async def test_a_dial_to_nobody_is_refused_and_was_never_connected(
        self, left: Transport, right: Transport
    ) -> None:
        nobody = await self.address_of_nobody((left, right))
        callbacks: list[str] = []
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

    @rule("A cancelled dial does not affect the next one.")
    async def test_a_cancelled_dial_leaves_the_transport_in_order(
        self, left: Transport, right: Transport
    ) -> None:
        for timeout in (0, 0.05):
            with trio.move_on_after(timeout):
                await close(await left.open_stream(right.local_address))
            with trio.move_on_after(0.2):  # a dial cancelled during its handshake may never arrive
                await close((await right.accept_stream())[0])
        await close(*await self.connect(left, right))

    @rule("A cancelled dial leaves no connection open.")
    async def test_a_dial_cancelled_once_it_is_connected_leaves_nothing_open(
        self, left: Transport, right: Transport
    ) -> None:
        with trio.fail_after(self.seconds_max), trio.CancelScope() as scope:
            await close(await left.dial(right.local_address, None, scope.cancel))
        theirs = None
        with trio.move_on_after(0.2):  # a dial cancelled during its handshake may never arrive
            theirs, _ = await right.accept_stream()
        if theirs is not None:
            with contextlib.suppress(trio.BrokenResourceError):
                assert await self.read(theirs, 1) == b""
            await close(theirs)

    @rule("A cancelled accept_stream loses no stream.")
    async def test_a_cancelled_accept_loses_no_stream(
        self, left: Transport, right: Transport
    ) -> None:
        accepted: list[trio.abc.Stream] = []
        dialled: list[trio.abc.Stream] = []
        seen: list[bytes] = []

        async def read_number(stream: trio.abc.Stream) -> None:
            seen.append(bytes(await stream.receive_some(1)))

        async def accept(readers: trio.Nursery) -> None:
            stream, _ = await right.accept_stream()
            accepted.append(stream)
            readers.start_soon(read_number, stream)  # a handshake may wait for the first read

        async with trio.open_nursery() as readers:
            for index in range(30):
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(accept, readers)
                    await trio.testing.wait_all_tasks_blocked()
                    dialled.append(await left.open_stream(right.local_address))
                    if index % 2:
                        await trio.lowlevel.checkpoint()
                    nursery.cancel_scope.cancel()
            with trio.fail_after(self.seconds_max):
                while len(accepted) < len(dialled):
                    await accept(readers)
            for number, stream in enumerate(dialled):
                await stream.send_all(bytes([number]))
        assert sorted(seen) == [bytes([number]) for number in range(len(dialled))]
        await close(*accepted, *dialled)

    @rule("A second task in accept_stream gets BusyResourceError.")
    async def test_a_second_accepter_is_turned_away(
        self, left: Transport, right: Transport
    ) -> None:
        async def accept() -> None:
            stream, _ = await right.accept_stream()
            assert await self.read(stream, 1) == b"x"
            await close(stream)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(accept)
            await trio.testing.wait_all_tasks_blocked()
            await self.raises_async(trio.BusyResourceError, right.accept_stream)
            ours = await left.open_stream(right.local_address)
            await ours.send_all(b"x")
        await close(ours)

    @rule("A peer that dials and vanishes causes no error in accept_stream.")
    async def test_a_peer_that_vanishes_harms_nobody(
        self, left: Transport, right: Transport
    ) -> None:
        for _ in range(5):
            async with self.open_pair() as (guest, _other):
                guest.send_packet(b"bye", right.local_address)
                with trio.move_on_after(0.1):  # a handshake may wait for the peer to accept
                    await close(await guest.open_stream(right.local_address))

        async def skip_abandoned_streams() -> None:
            data = b""
            while data != b"x":
                stream, _ = await right.accept_stream()
                with contextlib.suppress(trio.BrokenResourceError):
                    data = await self.read(stream, 1)
                await close(stream)

        with trio.fail_after(self.seconds_max):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(skip_abandoned_streams)
                ours = await left.open_stream(right.local_address)
                await ours.send_all(b"x")
        await close(ours)


class StreamRules(Rules):
    """Rules that both ends of a stream can rely on."""

    @rule("Streams follow the rules of trio.abc.Stream.")
    async def test_the_streams_keep_the_rules_of_trio(
        self, left: Transport, right: Transport
    ) -> None:
        async def maker() -> tuple[trio.abc.Stream, trio.abc.Stream]:
            return await self.connect(left, right)

        await trio.testing.check_two_way_stream(maker, None)

    @rule("A stream delivers a megabyte unaltered, and then its end.")
    async def test_a_megabyte_crosses_unaltered_and_a_slow_reader_holds_the_writer(
        self, left: Transport, right: Transport
    ) -> None:
        data = bytes(range(256)) * 4096
        ours, theirs = await self.connect(left, right)

        async def write() -> None:
            async with ours:
                await ours.send_all(data)

        async with theirs, trio.open_nursery() as nursery:
            nursery.start_soon(write)
            assert await self.read(theirs, len(data) + 1) == data

    @rule("Fifty streams can be open at once, and their data stays apart.")
    async def test_many_streams_at_once_stay_apart(self, left: Transport, right: Transport) -> None:
        responses: dict[int, bytes] = {}

        async def serve_one(stream: trio.abc.Stream) -> None:
            async with stream:
                await stream.send_all(await self.read(stream, 1) * 3)

        async def serve(nursery: trio.Nursery) -> None:
            while True:
                stream, _ = await right.accept_stream()
                nursery.start_soon(serve_one, stream)

        async def request(number: int) -> None:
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

    @rule("A stream still works after watch_stream, at the same address as packets.")
    async def test_an_idle_stream_that_is_watched_goes_on_as_any_other(
        self, left: Transport, right: Transport
    ) -> None:
        ours, theirs = await self.connect(left, right)
        async with ours, theirs:
            assert watch_stream(ours, 1.0) in (True, False)
            assert watch_stream(theirs, 30.0) in (True, False)
            left.send_packet(b"datagram", right.local_address)  # they share one address
            assert await self.receive(right, 1) == [Packet(b"datagram", left.local_address)]
            await ours.send_all(b"last words")
            await ours.aclose()
            assert await self.read(theirs, 11) == b"last words"

    @rule("abort_stream closes a stream even if it is cancelled, and the peer sees the end.")
    async def test_an_aborted_stream_is_closed_here_and_over_for_the_peer(
        self, left: Transport, right: Transport
    ) -> None:
        for is_cancelled in (False, True):
            ours, theirs = await self.connect(left, right)
            with trio.CancelScope() as scope:
                if is_cancelled:
                    scope.cancel()
                await abort_stream(ours)
            await abort_stream(ours)  # aborting twice has no effect
            await self.raises_async(trio.ClosedResourceError, partial(ours.send_all, b"x"))
            await self.raises_async(trio.ClosedResourceError, partial(ours.receive_some, 1))
            with contextlib.suppress(trio.BrokenResourceError):  # on transports with resets
                assert await self.read(theirs, 1) == b""
            await close(theirs)
