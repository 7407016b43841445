"""Tests of encrypted streams over a transport: failed handshakes, truncation, plaintext peers."""

import os
from contextlib import asynccontextmanager, suppress

import pytest
import trio
import trio.testing

from tests.transports.encrypted_helpers import K1, K2, rotated, sealing
from trio_gossip import DialFailure
from trio_gossip.transport import DialError, classify_dial_error
from trio_gossip_transports import Key, Keyring, MemoryNetwork
from trio_gossip_transports._encrypted.sealing.streams import PREFACE_BYTES, StreamSealer
from trio_gossip_transports._encrypted.stream import EncryptedStream

pytestmark = pytest.mark.usefixtures("autojump_clock")


@pytest.fixture
def network():
    return MemoryNetwork()


@asynccontextmanager
async def serving(server):
    """Echo each stream in upper case until it ends."""

    async def one(stream):
        try:
            async with stream:
                while data := await stream.receive_some():
                    await stream.send_all(data.upper())
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            pass

    async def serve():
        while True:
            stream, _ = await server.accept_stream()
            nursery.start_soon(one, stream)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve)
        yield
        nursery.cancel_scope.cancel()


async def read_all(stream):
    return b"".join([data async for data in stream])


def sealed(inner, *, accepted, **options):
    sealer = StreamSealer(Keyring([K1]), accepted=accepted)
    return EncryptedStream(inner, sealer, on_error=lambda error: None, **options)


def raw_pair():
    """Return an encrypted inbound stream, its raw peer end, and a sealer for the test to use."""
    inner, other = trio.testing.memory_stream_pair()
    return sealed(inner, accepted=True), other, StreamSealer(Keyring([K1]), accepted=False)


async def established():
    ours, other, peer = raw_pair()
    await other.send_all(peer.outgoing)
    await ours.do_handshake()
    peer.feed_untrusted(await other.receive_some())
    assert peer.ready
    return ours, other, peer


# -- normal streams --------------------------------------------------------------------


async def test_half_closing_leaves_the_other_direction_open(network):
    one, other = sealing(network, "a"), sealing(network, "b")
    async with serving(other), await one.open_stream(other.local_address) as stream:
        await stream.send_all(b"hello ")
        await stream.send_all(b"world")
        await stream.send_eof()
        assert await read_all(stream) == b"HELLO WORLD"
        with pytest.raises(trio.ClosedResourceError):
            await stream.send_all(b"more")


async def test_send_eof_works_over_an_inner_stream_without_half_close():
    class WithoutHalfClose(trio.abc.Stream):
        peer_names = ("the name",)

        def __init__(self, inner):
            self.send_all, self.receive_some = inner.send_all, inner.receive_some

        async def wait_send_all_might_not_block(self):
            pass

        async def aclose(self):
            pass

        send_all = receive_some = None

    one, other = map(WithoutHalfClose, trio.testing.memory_stream_pair())
    ours, theirs = sealed(one, accepted=False), sealed(other, accepted=True)
    assert (ours.peer_names, raw_pair()[0].peer_names) == (("the name",), ())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ours.do_handshake)
        nursery.start_soon(theirs.do_handshake)
    await ours.send_all(b"x")
    await ours.send_eof()
    assert await read_all(theirs) == b"x"
    await theirs.send_all(b"y")
    assert await ours.receive_some(1) == b"y"


# -- handshakes -------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("key", "label", "pattern"),
    [
        (K2, b"", r"^b:7946 does not know our key$"),
        (K1, b"other", r"^b:7946 has a different label, or does not hold the key that it names$"),
    ],
)
async def test_a_key_or_label_mismatch_fails_the_connect_and_is_logged_once(
    network, key, label, pattern, caplog
):
    one, other = sealing(network, "a"), sealing(network, "b", key, label=label)
    async with serving(other):
        for _ in range(3):
            with pytest.raises(DialError, match=pattern) as caught:
                await one.open_stream(other.local_address)
            assert caught.value.failure is DialFailure.HANDSHAKE
        await trio.sleep(5)
    assert len([text for text in caplog.messages if text.startswith("b:7946")]) == 1
    assert sum(one.statistics().streams.values()) == 3


@pytest.mark.parametrize(
    ("key", "label", "reason"),
    [
        (K2, b"lab", "encrypts with a key that is not on our keyring"),
        (K1, b"bal", "different label"),
    ],
)
async def test_a_mismatch_in_memberlist_format_fails_both_sides_at_the_first_frame(
    network, key, label, reason, caplog
):
    one = sealing(network, "a", label=b"lab", sealing="memberlist")
    other = sealing(network, "b", key, label=label, sealing="memberlist")
    ours = await one.open_stream(other.local_address)
    await ours.send_all(b"data")
    theirs, _ = await other.accept_stream()
    with pytest.raises(trio.BrokenResourceError, match=reason):
        await theirs.receive_some()
    with pytest.raises(trio.BrokenResourceError):
        await ours.receive_some()
    first, second = caplog.messages
    assert first.startswith("a:")
    assert reason in first
    assert second.startswith(
        "b:7946 encrypts with a key that is not on our keyring, or has a different"
    )


@pytest.mark.parametrize(
    ("response", "failure"), [(b"\0\0\0\1x", DialFailure.HANDSHAKE), (b"", DialFailure.RESET)]
)
async def test_connecting_to_a_plaintext_peer_that_responds_or_closes_fails(
    network, response, failure
):
    one, plain = sealing(network, "a"), network.transport("b")
    async with trio.open_nursery() as nursery:

        @nursery.start_soon
        async def _():
            stream, _ = await plain.accept_stream()
            await stream.send_all(response)
            await stream.aclose()

        with pytest.raises(DialError) as caught:
            await one.open_stream(plain.local_address)
        assert caught.value.failure is failure


async def test_a_plaintext_stream_is_refused_and_counted_once_with_two_waiting_tasks(network):
    plain, other = network.transport("a"), sealing(network, "b")
    there = await plain.open_stream(other.local_address)
    here, _ = await other.accept_stream()

    async def expect_broken(call, *arguments):
        with pytest.raises(trio.BrokenResourceError):
            await call(*arguments)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(expect_broken, here.receive_some)
        nursery.start_soon(expect_broken, here.send_all, b"x")
        for data in (b"\0\0\0\1x", b"\0\0\0\1y"):
            await trio.sleep(1)
            await there.send_all(data)
    assert (await there.receive_some())[:2] == b"\xea\3"
    assert other.statistics().streams == {"does not seal its streams": 1}


async def test_a_stalled_peer_blocks_no_other_and_a_connect_can_be_cancelled(network):
    one, other = sealing(network, "a"), sealing(network, "b")
    silent, sleepy = network.transport("silent"), network.transport("sleepy")
    async with serving(other):
        for number in range(10):
            stream = await silent.open_stream(other.local_address)
            await stream.send_all((b"\xe8" + bytes(number)) * (number > 0))
        async with await one.open_stream(other.local_address) as stream:
            await stream.send_all(b"x")
            assert await stream.receive_some() == b"X"
    with trio.move_on_after(5) as scope:
        await one.open_stream(sleepy.local_address)
    assert scope.cancelled_caught
    accepted, _ = await sleepy.accept_stream()
    assert len(await accepted.receive_some()) == PREFACE_BYTES
    with pytest.raises(trio.BrokenResourceError):  # the inner stream is aborted
        await accepted.receive_some()


# -- truncated streams -----------------------------------------------------------------


async def test_eof_without_the_end_record_breaks_the_stream():
    ours, other, peer = await established()
    await other.send_all(peer.seal(b"pay 100") + peer.seal(b"0")[:-1])
    await other.send_eof()
    assert await ours.receive_some() == b"pay 100"
    with pytest.raises(trio.BrokenResourceError, match="cut off"):
        await ours.receive_some()


async def test_in_the_format_of_memberlist_a_stream_may_end_between_two_frames(network):
    options = {"label": b"lab", "sealing": "memberlist"}
    ours, recorder = sealing(network, "a", **options), sealing(network, "b", **options)
    # One frame; memberlist reads only one.
    wire, content = network.transport("wire"), bytes(100_000)
    async with trio.open_nursery() as nursery:

        @nursery.start_soon
        async def _():
            async with await recorder.open_stream(wire.local_address) as stream:
                await stream.send_all(content)

        recorded = await read_all((await wire.accept_stream())[0])
    assert recorded.startswith(b"\xf4\x03lab\x0a" + (29 + len(content)).to_bytes(4, "big"))
    assert len(recorded) == 5 + 34 + len(content)
    for size, found in ((len(recorded), content), (5, b""), (0, b""), (len(recorded) - 1, None)):
        async with trio.open_nursery() as nursery:

            @nursery.start_soon
            async def _(size=size):
                async with await wire.open_stream(ours.local_address) as raw:
                    await raw.send_all(recorded[:size])

            stream, _ = await ours.accept_stream()
            if found is None:
                with pytest.raises(trio.BrokenResourceError, match="cut off"):
                    await read_all(stream)
            else:
                assert await read_all(stream) == found


async def test_a_forged_record_breaks_the_stream_for_good_and_no_end_record_is_sent():
    ours, other, peer = await established()
    await other.send_all(peer.seal(b"x") + b"\0\0\0\x20" + bytes(32))
    with pytest.raises(trio.BrokenResourceError, match="forged"):
        await ours.receive_some()
    for call in (ours.receive_some, lambda: ours.send_all(b"x"), ours.send_eof):
        with pytest.raises(trio.BrokenResourceError):
            await call()
    await ours.aclose()
    with pytest.raises(trio.ClosedResourceError):
        await ours.receive_some()
    assert await read_all(other) == b""


async def test_the_peer_sees_a_broken_stream_after_a_send_is_cancelled_midway(network):
    one, other = sealing(network, "a"), sealing(network, "b")
    ends = []

    async def accept():
        ends.append((await other.accept_stream())[0])
        await ends[0].do_handshake()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(accept)
        stream = await one.open_stream(other.local_address)
    with trio.move_on_after(1):
        await stream.send_all(bytes(10_000_000))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(stream.aclose)
        with pytest.raises(trio.BrokenResourceError):
            await read_all(ends[0])


async def test_a_cancelled_receive_loses_no_data():
    ours, other, peer = raw_pair()

    async def drip(data):
        for at in range(len(data)):
            with trio.move_on_after(0) as scope:
                await ours.receive_some()
            assert scope.cancelled_caught
            await other.send_all(data[at : at + 1])

    await drip(peer.outgoing)
    await ours.do_handshake()
    peer.feed_untrusted(await other.receive_some())
    await drip(peer.seal(b"in pieces"))
    assert await ours.receive_some() == b"in pieces"


async def test_cancelling_the_handshake_response_midway_breaks_the_stream():
    ours, other, peer = raw_pair()
    await other.send_all(peer.outgoing)
    ours._inner.send_stream.send_all_hook = trio.sleep_forever
    with trio.move_on_after(0.01) as scope:
        await ours.receive_some()
    assert scope.cancelled_caught
    with pytest.raises(trio.BrokenResourceError):
        await ours.receive_some()


async def test_a_forked_child_sends_no_end_record_when_it_closes_a_stream(
    monkeypatch,
):
    """A forked child must not encrypt its closing record with its parent's counter.

    Anyone who sees two records with the same key and nonce can forge further records.
    """
    ours, other, _ = await established()
    with monkeypatch.context() as child:
        child.setattr(os, "getpid", lambda: -1)
        await ours.aclose()
    assert await other.receive_some() == b""


# -- enabling encryption in a running cluster ------------------------------------------


@pytest.mark.parametrize("size", [1, 5, 1000])
@pytest.mark.parametrize("format_", ["native", "memberlist"])
async def test_inbound_plaintext_streams_are_served_if_allowed(network, size, format_):
    other = sealing(network, "b", accept_plain=True, sealing=format_)
    plain, sealed = network.transport("a"), sealing(network, "c", sealing=format_)
    mixed = sealing(network, "d", send_plain=True, sealing=format_)
    async with serving(other):
        for dialling in (plain, sealed, mixed):
            async with await dialling.open_stream(other.local_address) as stream:
                await stream.send_all(b"\0\0\0\5" + b"x" * size)
                await stream.send_eof()
                assert await read_all(stream) == b"\0\0\0\5" + b"X" * size


async def test_plaintext_streams_carry_the_label_in_the_memberlist_format(network):
    options = {"label": b"lab", "sealing": "memberlist"}
    first = sealing(network, "a", send_plain=True, **options)
    second, wire = sealing(network, "b", accept_plain=True, **options), network.transport("wire")
    for target, head in ((wire, b"\xf4\x03lab"), (second, b"")):
        ours = await first.open_stream(target.local_address)
        await ours.send_all(b"plain")
        await trio.sleep(1)
        theirs, _ = await target.accept_stream()
        assert await theirs.receive_some() == head + b"plain"
        await theirs.send_all(b"answer")
        assert await ours.receive_some() == b"answer"


async def test_receive_some_on_a_plaintext_stream_respects_max_bytes():
    inner, other = trio.testing.memory_stream_pair()
    ours = sealed(inner, accepted=True, accepts_plain=lambda: True)
    for _ in range(2):
        await other.send_all(b"plain words")
        assert [await ours.receive_some(n) for n in (5, 1, 100)] == [b"plain", b" ", b"words"]
    await other.send_eof()
    assert await ours.receive_some(5) == b""


@pytest.mark.parametrize("format_", ["native", "memberlist"])
@pytest.mark.parametrize("early", [b"", b"\x00\x00\x00"])
async def test_an_open_plaintext_stream_breaks_once_plaintext_is_disallowed(
    network, format_, early
):
    """Open plaintext streams must not be served once plaintext is no longer accepted.

    Otherwise an unauthenticated peer could hold one open and install a key when that is allowed.
    """
    ours = sealing(network, "a", accept_plain=True, sealing=format_)
    there = await network.transport("z").open_stream(ours.local_address)
    here, _ = await ours.accept_stream()
    if early:
        await there.send_all(early)
        assert await here.receive_some() == early
    async with trio.open_nursery() as nursery:

        @nursery.start_soon
        async def _():
            with pytest.raises(trio.BrokenResourceError, match="does not encrypt its streams"):
                await here.receive_some()

        await trio.testing.wait_all_tasks_blocked()
        ours.accept_plain = False
        await there.send_all(b"\x00a plain frame")


# -- members that missed a rotation ----------------------------------------------------


async def test_a_member_that_missed_a_rotation_gets_the_new_key_and_communicates(network, caplog):
    away = Keyring([K1])
    one, other = (
        sealing(network, "a", ring=away),
        sealing(network, "b", ring=rotated(Keyring([K1]))),
    )
    async with serving(other):
        async with await one.open_stream(other.local_address) as stream:
            await stream.send_all(b"x")
            assert await stream.receive_some() == b"X"
        assert away.list() == (Key(K2),)
        assert "missed a key rotation" in caplog.text
        assert Key(K2).text not in caplog.text
        one.send_packet(b"packet", other.local_address)
        while not (packets := other.receive_packets_nowait()):
            with trio.move_on_after(1):
                await one.receive_packets()
        assert [packet.data for packet in packets] == [b"packet"]


async def test_without_a_grace_period_a_member_that_missed_a_rotation_is_refused(network):
    away, there = Keyring([K1]), rotated(Keyring([K1]), leaked=True)
    one, other = sealing(network, "a", ring=away), sealing(network, "b", ring=there)
    async with serving(other):
        with pytest.raises(DialError, match="does not know our key"):
            await one.open_stream(other.local_address)
    assert away.list() == (Key(K1),)


# -- streams whose key is revoked ------------------------------------------------------


async def member_and_thief(network, ring, *, member_dials):
    """Return the member's transport, its end of a stream, and the end that keeps the old key."""
    member = sealing(network, "member", ring=ring)
    thief = sealing(network, "thief")
    opener, acceptor = (member, thief) if member_dials else (thief, member)
    accepted = []

    async def accept():
        stream, _ = await acceptor.accept_stream()
        assert await stream.receive_some() == b"before"
        accepted.append(stream)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(accept)
        dialled = await opener.open_stream(acceptor.local_address)
        await dialled.send_all(b"before")
    if member_dials:
        return member, dialled, accepted[0]
    return member, accepted[0], dialled


def ring_with_grace():
    return Keyring([K1], grace=100.0, clock=trio.current_time)


async def revoke(ring, how):
    rotated(ring, leaked=how == "leaked")
    if how == "grace ended":
        await trio.sleep(ring.grace)
    elif how == "forgotten":
        ring.forget(Key(K1).id)


either_end = pytest.mark.parametrize("member_dials", [False, True])
any_revocation = pytest.mark.parametrize("how", ["leaked", "grace ended", "forgotten"])


@either_end
@any_revocation
async def test_nothing_is_sent_under_a_revoked_key(network, member_dials, how):
    ring = ring_with_grace()
    member, ours, theirs = await member_and_thief(network, ring, member_dials=member_dials)
    await revoke(ring, how)
    assert ours.send_nowait(b"secret") == b"secret"
    with pytest.raises(trio.BrokenResourceError, match="key has been removed"):
        await ours.send_all(b"secret")
    with pytest.raises(trio.BrokenResourceError) as caught:
        await theirs.receive_some()
    assert classify_dial_error(caught.value) is DialFailure.RESET, "it must not look like a crash"
    assert member.statistics().streams == {"has a stream whose key was removed": 1}


@either_end
@any_revocation
@pytest.mark.parametrize("records", [1, 3], ids=["one record", "several"])
async def test_nothing_is_received_under_a_revoked_key(network, member_dials, how, records):
    ring = ring_with_grace()
    member, ours, theirs = await member_and_thief(network, ring, member_dials=member_dials)
    await revoke(ring, how)
    for _ in range(records):
        await theirs.send_all(b"planted")
    await trio.sleep(1)
    with pytest.raises(trio.BrokenResourceError, match="has a stream whose key was removed"):
        await ours.receive_some()
    assert member.statistics().streams == {"has a stream whose key was removed": 1}


@either_end
async def test_a_stream_works_in_both_directions_during_the_grace_period(network, member_dials):
    ring = ring_with_grace()
    _, ours, theirs = await member_and_thief(network, ring, member_dials=member_dials)
    rotated(ring)
    await trio.sleep(ring.grace - 1)
    for source, target in ((ours, theirs), (theirs, ours)):
        await source.send_all(b"during")
        assert await target.receive_some() == b"during"


async def test_a_long_write_stops_where_its_key_is_revoked(network):
    ring = ring_with_grace()
    _, ours, theirs = await member_and_thief(network, ring, member_dials=True)
    size = 20_000_000
    received = 0

    async def write():
        with pytest.raises(trio.BrokenResourceError, match="key has been removed"):
            await ours.send_all(bytes(size))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(write)
        await theirs.receive_some()
        rotated(ring, leaked=True)
        with suppress(trio.BrokenResourceError):
            async for data in theirs:
                received += len(data)
    assert received < size / 2


async def test_a_waiting_reader_learns_that_a_write_has_found_the_key_revoked(network):
    ring = ring_with_grace()
    _, ours, _ = await member_and_thief(network, ring, member_dials=True)

    async def read():
        with pytest.raises(trio.BrokenResourceError, match="key has been removed"):
            await ours.receive_some()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        await trio.testing.wait_all_tasks_blocked()
        rotated(ring, leaked=True)
        with pytest.raises(trio.BrokenResourceError):
            await ours.send_all(b"secret")


async def test_closing_an_idle_stream_with_a_revoked_key_looks_like_the_end_of_a_process(network):
    ring = ring_with_grace()
    _, ours, theirs = await member_and_thief(network, ring, member_dials=True)
    rotated(ring, leaked=True)
    await ours.aclose()
    with pytest.raises(trio.BrokenResourceError) as caught:
        await theirs.receive_some()
    assert classify_dial_error(caught.value) is DialFailure.ENDED
