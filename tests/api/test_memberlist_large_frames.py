"""Messages and states as large as Go's on memberlist's wire, and the budget that they share."""

import gc
import tracemalloc
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import pytest
import trio

from tests.codec.lzw import compressed
from tests.transports.encrypted_helpers import K1
from trio_gossip import LocalProtocolError, MessageReceived, open_member
from trio_gossip._model.addresses import Address
from trio_gossip._runtime.replicas.delegate.state import DelegateState
from trio_gossip.codec._memberlist.streams import write_frame
from trio_gossip.codec.messages import MessageOpen, Record, SyncMembers, SyncOpen
from trio_gossip_transports import EncryptedTransport, Keyring, MemoryNetwork
from trio_gossip_transports._encrypted import transport as encrypted
from trio_gossip_transports._encrypted.large_frames import STALL_SECONDS
from trio_gossip_transports._encrypted.sealing.memberlist_streams import MemberlistStreamSealer

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("autojump_clock")]

MIB = 1 << 20
PROTECTIONS = [(False, b""), (False, b"label"), (True, b"label")]


class Town:
    """A network whose hosts have the same key and label."""

    def __init__(self, has_key, label=b""):
        self.network = MemoryNetwork()
        self._has_key = has_key
        self._label = label

    def transport(self, number):
        inner = self.network.transport(f"10.0.0.{number}")
        if not self._has_key and not self._label:
            return inner
        keyring = Keyring([K1]) if self._has_key else None
        return EncryptedTransport(inner, keyring, self._label, "memberlist")

    def member(self, number, **options):
        async def open_transport():
            return self.transport(number)

        return open_member(f"m{number}", transport=open_transport, wire="memberlist", **options)


FIRST = Address("10.0.0.1", 7946)


def message(size):
    return write_frame(MessageOpen("", "", size)) + bytes(size)


async def send_like_go(transport, data):
    """Write and close, without reading a response."""
    with suppress(trio.BrokenResourceError):
        async with await transport.open_stream(FIRST) as stream:
            await stream.send_all(data)


async def next_size(events):
    with trio.fail_after(100):
        while True:
            event = await anext(events)
            if isinstance(event, MessageReceived):
                return len(event.payload)


@asynccontextmanager
async def stalled(town, count, start):
    """Keep streams open that have sent ``start``, and then send nothing."""
    transport = town.network.transport("10.0.0.99")
    async with AsyncExitStack() as stack, trio.open_nursery() as nursery:

        async def send(stream):
            with suppress(trio.BrokenResourceError):
                await stream.send_all(start)

        for _ in range(count):
            stream = await stack.enter_async_context(await transport.open_stream(FIRST))
            nursery.start_soon(send, stream)
        await trio.sleep(1)
        yield
        nursery.cancel_scope.cancel()


def start_of_frame(size, sent):
    return b"\x0a" + size.to_bytes(4, "big") + bytes(sent)


@pytest.mark.parametrize(("has_key", "label"), PROTECTIONS)
async def test_a_message_of_20_mib_is_sent_and_accepted(has_key, label):
    town = Town(has_key, label)
    async with town.member(1) as one, town.member(2, join=[str(FIRST)]) as two:
        with one.events() as events:
            await two.send_reliable("m1", bytes(20 * MIB))
            assert await next_size(events) == 20 * MIB
        with pytest.raises(LocalProtocolError, match="over the limit"):
            await two.send_reliable("m1", bytes(20 * MIB + 1))


@pytest.mark.parametrize(("has_key", "label"), PROTECTIONS)
async def test_a_push_pull_with_20_mib_of_state_is_answered(has_key, label):
    town = Town(has_key, label)
    push = write_frame(SyncOpen("", FIRST, False, state_size=20 * MIB)) + bytes(20 * MIB)
    async with town.member(1), await town.transport(2).open_stream(FIRST) as stream:
        await stream.send_all(push)
        assert (await stream.receive_some())[:1] == b"\6"


@pytest.mark.parametrize("has_key", [False, True])
@pytest.mark.parametrize("encode", [bytes, compressed])
async def test_a_burst_beyond_the_budget_waits_and_loses_nothing(
    has_key, encode, monkeypatch, caplog
):
    size = MIB + MIB // 4
    monkeypatch.setattr(encrypted, "BUDGET_BYTES", 3 * size)
    town = Town(has_key)
    go = town.transport(2)
    data = encode(message(size))
    async with town.member(1, message_bytes_max=size) as one, trio.open_nursery() as nursery:
        with one.events() as events:
            for _ in range(7):
                nursery.start_soon(send_like_go, go, data)
            assert [await next_size(events) for _ in range(7)] == [size] * 7
    assert "large" not in caplog.text


@pytest.mark.parametrize("has_key", [False, True])
async def test_stalled_senders_delay_only_large_messages_and_only_until_their_timeout(has_key):
    town = Town(has_key)
    go = town.transport(2)
    start = start_of_frame(20 * MIB, 2 * MIB) if has_key else message(20 * MIB)[:100]
    # Without a key, the large message waits for two rounds of them: longer than its own timeout.
    count = 8 if has_key else 6
    async with town.member(1) as one, stalled(town, count, start), trio.open_nursery() as nursery:
        with one.events() as events:
            began = trio.current_time()
            nursery.start_soon(send_like_go, go, message(2 * MIB))
            await trio.sleep(1)
            await send_like_go(go, message(MIB // 2))
            assert await next_size(events) == MIB // 2
            assert await next_size(events) == 2 * MIB
            assert trio.current_time() - began > (8 if has_key else 18)


async def test_announcements_alone_take_no_room():
    town = Town(has_key=True)
    async with town.member(1) as one, stalled(town, 20, start_of_frame(20 * MIB, 100)):
        with one.events() as events, trio.fail_after(5):
            await send_like_go(town.transport(2), message(2 * MIB))
            assert await next_size(events) == 2 * MIB


async def test_a_full_budget_does_not_delay_a_stream_that_the_member_has_dialled():
    town = Town(has_key=True)
    ours, go = town.transport(1), town.transport(2)

    async def respond():
        stream, _ = await go.accept_stream()
        await stream.send_all(bytes(2 * MIB))

    async def read_all():
        while True:
            stream, _ = await ours.accept_stream()
            nursery.start_soon(stream.receive_some)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read_all)
        nursery.start_soon(respond)
        async with stalled(town, 9, start_of_frame(20 * MIB, 2 * MIB)):
            with trio.fail_after(5):
                stream = await ours.open_stream(Address("10.0.0.2", 7946))
                assert len(await stream.receive_some()) == 2 * MIB
            nursery.cancel_scope.cancel()


async def test_a_stalled_frame_breaks_a_stream_that_has_no_timeout_of_its_own(caplog):
    town = Town(has_key=True)
    ours = town.transport(1)
    async with stalled(town, 1, start_of_frame(20 * MIB, 2 * MIB)):
        stream, _ = await ours.accept_stream()
        with trio.fail_after(STALL_SECONDS + 5), pytest.raises(trio.BrokenResourceError):
            await stream.receive_some()
    assert "has not completed a large frame" in caplog.text


async def test_messages_that_stall_or_find_no_room_are_logged_at_a_limited_rate(caplog):
    town = Town(has_key=False)
    async with town.member(1), stalled(town, 45, message(20 * MIB)[:100]):
        await trio.sleep(130)
    assert 1 <= caplog.text.count("dropped a large message or state from 10.0.0.99") <= 2


async def test_messages_over_the_limit_are_logged_once(caplog):
    town = Town(has_key=False)
    async with town.member(1), stalled(town, 3, message(20 * MIB + 1)[:100]):
        assert caplog.text.count("refused a reliable message from 10.0.0.99: over the limit") == 1


def push(state):
    record = Record("go", Address("10.0.0.2", 7946), b"", bytes((1, 5, 2, 0, 0, 0)), 1, 0)
    opening = SyncOpen("", FIRST, False, count=1, state_size=len(state))
    return write_frame(opening) + write_frame(SyncMembers([record])) + state


@pytest.mark.parametrize("has_key", [False, True])
async def test_the_largest_replica_is_loaded(has_key):
    town = Town(has_key, b"label")
    merged = []
    async with town.member(1) as one:
        await one.replicate("r", snapshot=lambda: bytes(20 * MIB - 1), merge=len)
        async with town.member(2, join=[str(FIRST)]) as two:
            await two.replicate("r", snapshot=bytes, merge=lambda data: merged.append(len(data)))
            assert merged == [20 * MIB - 1]


@pytest.mark.parametrize("earlier", [0, 1], ids=["size unknown", "size known"])
@pytest.mark.parametrize(("theirs", "ours"), [(2 * MIB, 1), (1, 2 * MIB)])
async def test_a_burst_of_large_push_pulls_waits_for_room_and_is_answered(theirs, ours, earlier):
    town = Town(has_key=False)
    go = town.transport(2)
    data = push(bytes(theirs))
    answered = []

    async def exchange():
        async with await go.open_stream(FIRST) as stream:
            await stream.send_all(data)
            answered.append(await stream.receive_some(1))
            await trio.sleep(1)  # a slow reader keeps the response in the member's memory
            async for _ in stream:
                pass

    async with town.member(1, message_bytes_max=max(theirs, ours)) as one:
        await one.replicate("r", snapshot=lambda: bytes(ours), merge=len)
        if earlier:
            await exchange()
        async with trio.open_nursery() as nursery:
            for _ in range(6):
                nursery.start_soon(exchange)
            await trio.sleep(0.5)
            if ours > MIB:
                assert len(answered) == earlier + 3
    assert answered == [b"\6"] * (earlier + 6)


@pytest.mark.parametrize("encode", [bytes, compressed])
async def test_a_state_that_is_cut_off_is_freed_without_a_garbage_collection(encode):
    town = Town(has_key=False)
    go = town.transport(2)
    data = encode(push(bytes(MIB))[:-1])
    async with town.member(1) as one:
        await one.replicate("r", snapshot=bytes, merge=len)
        gc.disable()
        tracemalloc.start()
        try:
            for _ in range(2):
                await send_like_go(go, data)
                await trio.sleep(0.1)
            held, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
            gc.enable()
    assert held < MIB < peak


async def test_a_slow_large_frame_has_the_whole_stream_timeout():
    town = Town(has_key=True)
    sealer = MemberlistStreamSealer(Keyring([K1]), b"", accepted=False)
    data = sealer.seal(message(2 * MIB))
    line = town.network.transport("10.0.0.2")
    async with town.member(1, stream_timeout=120) as one, await line.open_stream(FIRST) as stream:
        with one.events() as events:
            for start in range(0, len(data), MIB // 4):
                await trio.sleep(STALL_SECONDS / 3)
                await stream.send_all(data[start : start + MIB // 4])
            assert await next_size(events) == 2 * MIB


@pytest.mark.parametrize("is_behind", [False, True])
async def test_a_state_that_is_refused_as_busy_is_logged(is_behind, monkeypatch, caplog):
    town = Town(has_key=False)
    async with town.member(1) as one, await town.transport(2).open_stream(FIRST) as stream:
        await one.replicate("r", snapshot=bytes, merge=len)
        monkeypatch.setattr(DelegateState, "is_behind", is_behind)
        await stream.send_all(push(b"state"))
        assert await stream.receive_some(1) == (b"\r" if is_behind else b"\6")
    assert ("refused a state from 10.0.0.2: m1 is behind" in caplog.text) == is_behind
