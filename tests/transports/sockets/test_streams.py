"""Tests of streams on real sockets: dialling, accepting, descriptor exhaustion and data
transfer.
"""

import errno
import socket

import pytest
import trio
import trio.testing

from tests.transports.sockets.helpers import LOOPBACK, connect, make_flaky, needs_linux
from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import DialFailure
from trio_gossip.transport import abort_stream, classify_dial_error, watch_stream
from trio_gossip_transports import open_socket_transport
from trio_gossip_transports._sockets import bind, transport
from trio_gossip_transports._sockets import dial as dialling

SOMEWHERE = Address("somewhere.example", 7946)


async def test_streams_are_half_closeable_and_set_tcp_nodelay(here):
    async def maker():
        pair = await connect(here, here)
        assert all(each.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY) for each in pair)
        return pair

    await trio.testing.check_half_closeable_stream(maker, None)


async def test_streams_outlive_their_transport(here):
    ours, theirs = await connect(here, here)
    await here.aclose()
    async with ours, theirs:
        await ours.send_all(b"still")
        assert await theirs.receive_some(5) == b"still"


async def test_an_aborted_stream_is_reset_for_the_peer(here):
    ours, theirs = await connect(here, here)
    await abort_stream(ours)
    with pytest.raises(trio.BrokenResourceError) as caught, trio.fail_after(5):
        await theirs.receive_some(1)
    assert classify_dial_error(caught.value) is DialFailure.RESET
    await theirs.aclose()


@needs_linux
async def test_watch_stream_sets_tcp_user_timeout(here):
    """A path can fail for TCP only, and by default the kernel retransmits for 15 minutes."""
    ours, theirs = await connect(here, here)
    async with ours, theirs:
        assert watch_stream(ours, 10.0)
        assert ours.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 12_000


# -- dialling ---------------------------------------------------------------------------


@needs_linux
async def test_a_tcp_self_connect_is_refused(here, there):
    """TCP self-connects if the dialled port is free and the kernel picks it as the source port."""

    class BindsToTheDialledPort(trio.abc.SocketFactory):
        def socket(self, *arguments):
            sock = socket.socket(*arguments)
            sock.bind(there.local_address)
            return trio.socket.from_stdlib_socket(sock)

    await there.aclose()
    trio.socket.set_custom_socket_factory(BindsToTheDialledPort())
    with pytest.raises(ConnectionRefusedError):
        await here.open_stream(there.local_address)
    assert here.statistics().streams_opened == 0


@pytest.mark.parametrize(
    ("host", "port"),
    [
        ("a\0b", 7946),
        ("x" * 70 + ".example", 7946),
        (LOOPBACK, 0),
        (LOOPBACK, 70_000),
        ("no-such-host.invalid", 7946),
    ],
)
async def test_connecting_to_an_invalid_address_fails_as_unreachable(here, host, port):
    with pytest.raises(OSError) as caught:
        await here.open_stream(Address(host, port))
    assert classify_dial_error(caught.value) is DialFailure.UNREACHABLE


async def test_connecting_by_name_tries_each_address_despite_an_unsupported_family(
    here, there, monkeypatch
):
    """Without kernel support for IPv6, creating the socket fails. IPv4 must still be tried."""

    class OnlyIPv4(trio.abc.SocketFactory):
        def socket(self, *arguments):
            if arguments[0] != socket.AF_INET:
                raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
            return trio.socket.from_stdlib_socket(socket.socket(*arguments))

    found = [
        (socket.AF_INET, tuple(there.local_address)),  # no longer listening
        (socket.AF_INET6, ("::1", here.local_address.port, 0, 0)),
        (socket.AF_INET, tuple(here.local_address)),
    ]

    async def look_up(*_):
        return found

    await there.aclose()
    trio.socket.set_custom_socket_factory(OnlyIPv4())
    monkeypatch.setattr(dialling, "look_up", look_up)
    await (await here.open_stream(SOMEWHERE)).aclose()
    del found[2]
    with pytest.raises(OSError, match="not supported"):
        await here.open_stream(SOMEWHERE)


async def test_failing_to_start_a_lookup_thread_raises_os_error(here, monkeypatch):
    """The failure must be an ``OSError``, because any other exception stops the cluster."""

    async def without_thread(*_, **__):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(trio.socket, "getaddrinfo", without_thread)
    with pytest.raises(OSError, match=r"cannot look up 'somewhere\.example'"):
        await here.open_stream(SOMEWHERE)


@needs_linux
async def test_a_stream_comes_from_the_address_that_its_transport_is_bound_to(here):
    """Streams and datagrams must have the same source address.

    A member that compares them would treat the interface's first address as an unknown peer.
    """
    async with await open_socket_transport("127.0.0.2", 0) as second:
        for one, other in ((here, second), (second, here)):
            async with await one.open_stream(other.local_address):
                stream, source = await other.accept_stream()
                await stream.aclose()
            assert source.host == one.local_address.host


async def test_closing_the_transport_wakes_a_pending_connect(here, monkeypatch):
    async def hang(*_, **_options):
        await trio.sleep_forever()

    monkeypatch.setattr(transport, "dial", hang)
    with trio.fail_after(5):
        async with trio.open_nursery() as nursery:

            @nursery.start_soon
            async def _():
                with pytest.raises(trio.ClosedResourceError):
                    await here.open_stream(SOMEWHERE)

            await trio.testing.wait_all_tasks_blocked()
            await here.aclose()


async def test_a_connect_that_completes_during_close_leaks_no_socket(here, monkeypatch):
    made = []

    async def finish_in_the_last_moment(*_, **_options):
        with trio.CancelScope(shield=True):
            await here.aclose()
        made.append(trio.SocketStream(trio.socket.socket()))
        return made[0]

    monkeypatch.setattr(transport, "dial", finish_in_the_last_moment)
    with pytest.raises(trio.ClosedResourceError):
        await here.open_stream(SOMEWHERE)
    assert made[0].socket.fileno() == -1


# -- accepting --------------------------------------------------------------------------


@pytest.mark.long
async def test_the_backlog_holds_more_than_256_streams(here, there):
    with trio.fail_after(10):
        streams = [await here.open_stream(there.local_address) for _ in range(300)]
    for stream in streams:
        await abort_stream(stream)


@needs_linux
async def test_a_connect_to_a_full_backlog_hangs(here, monkeypatch):
    monkeypatch.setattr(bind, "_BACKLOG", 0)
    connected = []
    async with await open_socket_transport(LOOPBACK, 0) as stopped:
        waiting = await here.open_stream(stopped.local_address)  # one over the backlog
        with trio.move_on_after(0.2) as scope:
            await here.dial(stopped.local_address, None, lambda: connected.append(True))
        assert scope.cancelled_caught
        assert not connected
        await abort_stream(waiting)


@pytest.mark.parametrize("name", ["ECONNABORTED", "EPROTO", "EHOSTUNREACH", "EPERM"])
async def test_a_connection_that_failed_in_the_queue_is_skipped_and_counted(here, name):
    number = getattr(errno, name)
    make_flaky(here._accepter, "_tcp", accept=[number])
    with trio.fail_after(5):
        for stream in await connect(here, here):
            await stream.aclose()
    assert here.statistics().accept_errors == {errno.errorcode[number]: 1}  # WSA... on Windows
    assert here.statistics().streams_accepted == 1


@pytest.mark.long
async def test_accept_backs_off_exponentially_when_out_of_file_descriptors(
    here, autojump_clock, caplog
):
    autojump_clock.autojump_threshold = 0.05  # real sockets need some real time
    lacking = [errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM] * 3
    make_flaky(here._accepter, "_tcp", accept=list(lacking))
    started = trio.current_time()
    for stream in await connect(here, here):
        await stream.aclose()
    waited = 0.005 * (2**8 - 1) + 4 * 1.0
    assert trio.current_time() - started == pytest.approx(waited)
    assert sum(here.statistics().accept_errors.values()) == len(lacking)
    assert caplog.text.count("cannot accept a stream") == 1


async def test_an_accept_in_backoff_is_exclusive_and_is_woken_by_closing(
    here,
    mock_clock,  # never advances, so the wait does not end
):
    make_flaky(here._accepter, "_tcp", accept=[errno.EMFILE] * 1000)
    ours = await here.open_stream(here.local_address)
    async with trio.open_nursery() as nursery:

        @nursery.start_soon
        async def _():
            with pytest.raises(trio.ClosedResourceError):
                await here.accept_stream()

        while not here.statistics().accept_errors:
            await trio.lowlevel.checkpoint()
        with pytest.raises(trio.BusyResourceError):
            await here.accept_stream()
        await here.aclose()
    await ours.aclose()


async def test_a_fatal_listener_error_propagates(here):
    make_flaky(here._accepter, "_tcp", accept=[errno.EINVAL])
    ours = await here.open_stream(here.local_address)
    with pytest.raises(OSError, match="made up"):
        await here.accept_stream()
    await ours.aclose()
