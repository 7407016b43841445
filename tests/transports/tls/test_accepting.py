"""Tests of accepting TLS: slow peers block no others, and handshakes are limited in time and
number.
"""

import errno
from contextlib import suppress

import pytest
import trio
import trio.testing

from tests.transports.sockets.helpers import LOOPBACK
from tests.transports.tls_helpers import OTHER_CA, Pair, contexts, expired, named
from trio_gossip.transport import DialError
from trio_gossip_transports import MemoryNetwork, TLSTransport, open_socket_transport
from trio_gossip_transports._tls import accept as tls_accepting
from trio_gossip_transports._tls.stream import CLOSE_SECONDS

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def open_silent_streams(pair, count):
    inner = pair.inner[0]
    streams = [await inner.open_stream(pair.right.local_address) for _ in range(count)]
    await trio.testing.wait_all_tasks_blocked()
    return streams


@pytest.mark.long
async def test_silent_peers_do_not_delay_other_handshakes(pair):
    await open_silent_streams(pair, 20)
    began = trio.current_time()
    _, theirs = await pair.connect("b")
    assert trio.current_time() - began < 0.1
    assert theirs.peer_names == ("a",)
    assert pair.right.statistics().handshakes == 20


async def test_a_handshake_times_out_even_if_the_peer_trickles_bytes(pair):
    [drip] = await open_silent_streams(pair, 1)
    began = trio.current_time()
    # Send the header of a 16,000-byte handshake record, then one byte per second.
    await drip.send_all(b"\x16\x03\x01\x3e\x80")
    with suppress(trio.BrokenResourceError):
        while True:
            await trio.sleep(1)
            await drip.send_all(b"\x01")
    assert trio.current_time() - began <= tls_accepting.HANDSHAKE_SECONDS + 2
    assert pair.right.statistics().accept_faults == {"timed_out": 1}
    assert pair.right.statistics().handshakes == 0


async def test_the_per_host_handshake_limit_closes_the_oldest_from_that_host(monkeypatch, pair):
    monkeypatch.setattr(tls_accepting, "HANDSHAKES_PER_HOST_MAX", 3)
    silent = await open_silent_streams(pair, 5)
    assert pair.right.statistics().handshakes == 3
    assert pair.right.statistics().accept_faults == {"crowded_out": 2}
    for stream in silent[:2]:
        with trio.fail_after(1):
            assert await stream.receive_some(1) == b""
    await pair.connect("b")  # a legitimate peer can always connect
    assert pair.right.statistics().accept_faults == {"crowded_out": 3}


async def test_the_total_handshake_limit_closes_the_oldest_handshake(monkeypatch):
    monkeypatch.setattr(tls_accepting, "HANDSHAKES_MAX", 4)
    network = MemoryNetwork()
    async with TLSTransport(network.transport("ours"), *named("b")) as ours:
        streams = []
        for number in range(6):
            guest = network.transport(f"guest-{number}")
            streams.append(await guest.open_stream(ours.local_address))
            await trio.testing.wait_all_tasks_blocked()
        assert ours.statistics().handshakes == 4
        assert ours.statistics().accept_faults == {"crowded_out": 2}
        for stream in streams[:2]:
            with trio.fail_after(1):
                assert await stream.receive_some(1) == b""
        await trio.sleep(tls_accepting.HANDSHAKE_SECONDS + 1)
        assert ours.statistics().handshakes == 0
        assert ours._accepter._per_host == {}


@pytest.mark.long
async def test_unaccepted_streams_are_bounded_and_none_is_lost(monkeypatch, pair):
    monkeypatch.setattr(tls_accepting, "READY_MAX", 2)
    dialled = []

    async def dial():
        dialled.append(await pair.dial("b"))

    async with trio.open_nursery() as nursery:
        for _ in range(6):
            nursery.start_soon(dial)
            await trio.sleep(1)
        waiting = pair.right.statistics().ready
        assert waiting == len(dialled) <= 2 + 1  # one more was in progress
        for _ in range(6):
            with trio.fail_after(60):
                await pair.right.accept_stream()
    assert len(dialled) == 6
    assert pair.right.statistics().streams_accepted == 6


@pytest.mark.long
async def test_accept_is_a_checkpoint_and_loses_no_stream_when_cancelled(pair):
    for _ in range(2):
        await pair.dial("b")
    with trio.CancelScope() as scope:
        scope.cancel()
        await pair.right.accept_stream()
    assert scope.cancelled_caught
    for _ in range(2):
        with trio.testing.assert_checkpoints():
            await pair.right.accept_stream()


# -- shutdown --------------------------------------------------------------------------


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_closing_aborts_handshakes_and_closes_unaccepted_streams(is_cancelled, pair):
    [silent] = await open_silent_streams(pair, 1)
    ready = await pair.dial("b")
    [(theirs, _)] = pair.right._accepter._ready
    with trio.CancelScope() as scope:
        if is_cancelled:
            scope.cancel()
        await pair.right.aclose()
    with trio.fail_after(10):
        assert await silent.receive_some(1) == b""
        with pytest.raises(trio.BrokenResourceError):
            await ready.receive_some(1)
        with pytest.raises(trio.ClosedResourceError):
            await theirs.send_all(b"x")


async def test_closing_releases_the_socket_of_an_unaccepted_stream(autojump_clock):
    """This test needs real sockets, because the in-memory transport closes its own streams."""
    autojump_clock.autojump_threshold = 0.05  # real sockets need some real time
    async with TLSTransport(await open_socket_transport(LOOPBACK, 0), *named("a")) as ours:
        async with TLSTransport(await open_socket_transport(LOOPBACK, 0), *named("b")) as theirs:
            stream = await ours.open_stream(theirs.local_address, "b")
            await trio.testing.wait_all_tasks_blocked()
            [(ready, _)] = theirs._accepter._ready
        assert ready._secured.transport_stream.socket.fileno() == -1
        await stream.aclose()


async def test_an_inner_transport_error_propagates_to_accept_stream():
    network = MemoryNetwork()
    for error in (OSError(errno.EBADF, "gone"), ValueError("a bug")):
        inner = network.transport(f"ours-{error}")

        async def accept_stream(error=error):
            await trio.sleep(1)
            raise error

        inner.accept_stream = accept_stream
        async with TLSTransport(inner, *named("b")) as ours:
            for _ in range(2):
                with pytest.raises(type(error)):
                    await ours.accept_stream()


@pytest.mark.long
async def test_an_unexpected_exception_ends_only_the_affected_handshake(caplog, pair):
    accepter = pair.right._accepter
    real = accepter._secure

    async def broken(inner):
        accepter._secure = real
        await trio.aclose_forcefully(inner)
        raise ZeroDivisionError

    accepter._secure = broken
    with pytest.raises(DialError):
        await pair.dial("b")
    await pair.connect("b")
    assert pair.right.statistics().accept_faults == {"other": 1}
    assert "ZeroDivisionError" in caplog.text


@pytest.mark.long
async def test_a_clean_close_gives_eof_and_truncation_breaks_the_stream(pair):
    ours, theirs = await pair.connect("b")
    await ours.send_all(b"all")
    await ours.aclose()
    assert await theirs.receive_some(10) == b"all"
    assert await theirs.receive_some(10) == b""
    ours, theirs = await pair.connect("b")
    await ours.send_all(b"part")
    ours._secured.transport_stream.close_now(is_reset=False)
    assert await theirs.receive_some(10) == b"part"
    with pytest.raises(trio.BrokenResourceError):
        await theirs.receive_some(10)


@pytest.mark.long
async def test_closing_waits_a_second_at_most_for_a_peer_that_does_not_read(pair):
    ours, _theirs = await pair.connect("b")

    async def send_for_ever():
        with suppress(trio.ClosedResourceError, trio.BrokenResourceError):
            while True:
                await ours.send_all(bytes(100_000))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(send_for_ever)
        await trio.sleep(1)
        with trio.fail_after(CLOSE_SECONDS + 0.1):
            await ours.aclose()


# -- replacing certificates ------------------------------------------------------------


@pytest.mark.long
async def test_reloaded_certificates_apply_only_to_new_connections():
    async with Pair(expired("a"), named("b")) as pair:
        with pytest.raises(DialError):
            await pair.dial("b")
        pair.left.reload(*contexts("a", "new"))
        before = await pair.connect("b")
        assert before[1].peer_names == ("a", "new")
        pair.right.reload(*named("c"))
        with pytest.raises(DialError, match="another member: 'c'"):
            await pair.dial("b")
        await before[0].send_all(b"still")
        assert await before[1].receive_some(5) == b"still"
        assert pair.left.statistics().reloads == pair.right.statistics().reloads == 1


@pytest.mark.long
@pytest.mark.parametrize("who", ["left", "right"])
async def test_a_reload_that_changes_the_ca_fails_a_handshake_in_progress(who, pair):
    pair.inner[0]._fabric.faults = pair.inner[0]._fabric.faults.__class__(latency=(0.5, 0.5))
    accepted = []

    async def accept():
        accepted.append(await pair.right.accept_stream())

    async def reload():
        await trio.sleep(1.25)
        getattr(pair, who).reload(*contexts("z", ca=OTHER_CA, trusts=OTHER_CA))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(accept)
        nursery.start_soon(reload)
        with pytest.raises((OSError, trio.BrokenResourceError)):
            await (await pair.dial("b")).receive_some(1)
        assert accepted == [] or who == "left"
        nursery.cancel_scope.cancel()
