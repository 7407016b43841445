"""The poller serves descriptors between passes of trio's loop, without starving its tasks."""

import os
import select
import socket
import struct
from contextlib import ExitStack, asynccontextmanager

import pytest
import trio

from trio_gossip._process.poller import Poller
from trio_gossip._runtime.loop_lag import Lag, current_meter
from trio_gossip._runtime.pump import READ_BYTES, Pump
from trio_gossip.codec import DecodeError
from trio_gossip.transport import send_nowait
from trio_gossip_transports import Keyring
from trio_gossip_transports._encrypted.sealing.streams import StreamSealer
from trio_gossip_transports._encrypted.stream import EncryptedStream

pytestmark = pytest.mark.skipif(not hasattr(select, "epoll"), reason="needs trio's epoll backend")


def run(test):
    """Run ``test`` with a poller and a function that creates socket pairs."""

    async def main(poller, stack):
        def pair():
            return [stack.enter_context(each) for each in socket.socketpair()]

        poller.attach()
        poller.add_reader(pair()[0].fileno(), bool)  # stands in for the mailbox
        with trio.fail_after(30):
            await test(poller, pair)

    poller = Poller(current_meter)
    with ExitStack() as stack:
        stack.callback(poller.close)
        trio.run(main, poller, stack, clock=poller)


def test_a_callback_runs_outside_of_tasks_and_can_wake_one():
    async def test(poller, pair):
        (ours, theirs), got, done = pair(), [], trio.Event()

        def on_readable():
            got.append((ours.recv(1), trio.lowlevel.in_trio_task()))
            done.set()
            return True

        poller.add_reader(ours.fileno(), on_readable)
        theirs.send(b"a")
        await done.wait()
        assert got == [(b"a", False)]

    run(test)


def test_a_descriptor_that_is_always_readable_starves_neither_timers_nor_other_sockets():
    async def test(poller, pair):
        (busy, sender), (quiet, other) = pair(), pair()
        sender.send(b"a")
        poller.add_reader(busy.fileno(), lambda: True)
        await trio.sleep(0.001)
        poller.add_reader(busy.fileno(), lambda: other.close() is None)
        await trio.lowlevel.wait_readable(quiet)

    run(test)


@pytest.mark.parametrize(("limit", "moved", "passes"), [(100, 0, 0), (1e-9, 0, 1), (100, 1, 1)])
def test_the_meter_sees_the_callbacks_that_are_long_or_move_the_deadline(
    monkeypatch, limit, moved, passes
):
    monkeypatch.setattr("trio_gossip._process.poller.BUSY_SECONDS", limit)

    async def test(poller, pair):
        (ours, theirs), lag, deadline = pair(), Lag(), trio.current_time() + 30
        poller.add_reader(ours.fileno(), poller.close)
        theirs.send(b"a")
        poller._next_deadline = lambda: deadline + moved
        with lag.measured():
            poller.deadline_to_sleep_time(deadline)
        assert lag.snapshot().passes == passes

    run(test)


def test_callbacks_count_as_lag_and_cause_no_pass_of_trio_while_nothing_waits(monkeypatch):
    monkeypatch.setattr("trio_gossip._process.poller.BUSY_SECONDS", 1e-9)

    async def test(poller, pair):
        (ours, theirs), lag = pair(), Lag()
        poller.add_reader(ours.fileno(), lambda: bool(ours.recv(1)))
        theirs.send(b"a")
        deadlines = []

        def next_deadline():
            deadlines.append(trio.current_time() + 0.01)
            return deadlines[-1]

        poller._next_deadline = next_deadline
        with lag.measured():
            poller.deadline_to_sleep_time(trio.current_time() + 30)
        assert lag.snapshot().passes == 1
        assert trio.current_time() >= deadlines[0]  # it went back to sleep

    run(test)


def test_a_deadline_set_by_a_callback_takes_effect():
    async def test(poller, pair):
        ours, theirs = pair()
        theirs.send(b"a")

        def on_readable():
            scope.relative_deadline = 0.001
            return False

        poller.add_reader(ours.fileno(), on_readable)
        with trio.CancelScope() as scope:
            await trio.sleep_forever()

    run(test)


def test_a_reader_that_declines_is_not_called_again():
    async def test(poller, pair):
        called = []
        for number in range(100):
            ours, theirs = pair()
            theirs.send(b"a")
            poller.add_reader(ours.fileno(), lambda number=number: called.append(number))
        while len(called) < 100:
            await trio.sleep(0.001)
        await trio.sleep(0.001)
        assert sorted(called) == list(range(100))

    run(test)


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_descriptor_that_was_closed_while_a_copy_exists_is_no_longer_reported(is_removed):
    async def test(poller, pair):
        (old, sender), (new, theirs), (quiet, _), got = pair(), pair(), pair(), []
        poller.add_reader(number := old.fileno(), stale := lambda: got.append("stale"))
        sender.send(b"a")
        with old.dup():  # as a forked child has
            os.dup2(new.fileno(), number)
            if is_removed:
                poller.remove_reader(number, stale)
            poller.add_reader(number, lambda: got.append(select.select([new], [], [], 0)[0]))
            poller.add_reader(quiet.fileno(), bool)
            await trio.sleep(0.001)
            assert not got
            theirs.send(b"b")
            while not got:
                await trio.sleep(0.001)
            assert got == [[new]]

    run(test)


class Recorder:
    """A channel that records incoming data, and whether it was read inside a trio task."""

    has_data = is_writing = False
    unsent_frames = missing = 0

    def __init__(self):
        self.sender, self.received = trio.open_memory_channel(100)

    def receive_data(self, data):
        if data == b"bad":
            raise DecodeError("shape")
        self.sender.send_nowait((data, trio.lowlevel.in_trio_task()))


@asynccontextmanager
async def pumping(reasons):
    """Yield a channel and the peer's socket, once the poller reads the connection."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        theirs = socket.create_connection(listener.getsockname())
        ours = trio.SocketStream(trio.socket.from_stdlib_socket(listener.accept()[0]))
    channel = Recorder()

    async def pump():
        reasons.append((await Pump(channel, unsent_max=1, read_bytes=6).run(ours, b"", 10)).text)

    with theirs:
        async with ours, trio.open_nursery() as nursery:
            nursery.start_soon(pump)
            for data, by_task in ((b"first", True), (b"second", False)):
                theirs.send(data)
                assert await channel.received.receive() == (data, by_task)
            yield channel, theirs, nursery


@pytest.mark.parametrize(
    ("end", "reason"),
    [
        ("close", "the peer closed the connection"),
        ("reset", "connection reset"),
        ("bad", "the peer violated the protocol (shape)"),
    ],
)
def test_a_pump_reports_a_close_or_error_that_the_poller_detects(end, reason):
    async def test(poller, pair):
        reasons = []
        async with pumping(reasons) as (_, theirs, _):
            if end == "reset":
                theirs.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            elif end == "bad":
                theirs.send(b"bad")
            theirs.close()
        assert reasons == [reason]
        assert len(poller._readers) == 1

    run(test)


def test_a_pump_stops_reading_while_too_many_frames_are_unsent():
    async def test(poller, pair):
        async with pumping([]) as (channel, theirs, nursery):
            channel.unsent_frames = 2
            theirs.send(b"x" * 60)
            assert await channel.received.receive() == (b"x" * 6, True)
            await trio.sleep(0.001)
            assert not channel.received.statistics().current_buffer_used
            nursery.cancel_scope.cancel()

    run(test)


@pytest.mark.parametrize("is_forged", [False, True])
def test_encrypted_records_are_read_in_chunks_and_a_forgery_ends_the_stream(is_forged):
    async def test(poller, pair):
        channel, errors, reasons = Recorder(), [], []
        inner = [trio.SocketStream(trio.socket.from_stdlib_socket(each)) for each in pair()]
        ours, theirs = (
            EncryptedStream(
                stream,
                StreamSealer(Keyring([bytes(range(32))]), accepted=stream is inner[0]),
                on_error=errors.append,
            )
            for stream in inner
        )

        async def pump():
            reasons.append((await Pump(channel).run(ours, b"", 10)).text)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(pump)
            await theirs.send_all(b"first")
            assert await channel.received.receive() == (b"first", True)
            payload, received = bytes(range(256)) * 200, b""
            await theirs.send_all(payload)
            while len(received) < len(payload):
                data, _ = await channel.received.receive()
                assert len(data) <= READ_BYTES
                received += data
            assert received == payload
            assert theirs.send_nowait(b"short") is None
            assert await channel.received.receive() == (b"short", False)
            if is_forged:
                record = theirs._sealer.seal(b"forged")
                send_nowait(inner[1], record[:-1] + bytes([record[-1] ^ 1]))
            else:
                await theirs.aclose()
        reason = "connection reset" if is_forged else "the peer closed the connection"
        assert (reasons, len(errors)) == ([reason], is_forged)
        assert not channel.received.statistics().current_buffer_used

    run(test)
