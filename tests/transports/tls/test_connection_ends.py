"""How TLS connections are closed, handed over and given up."""

import socket
import ssl
import sys
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from tests.transports.eager_stream import EagerStream
from tests.transports.tls_helpers import at, issued, named, received_payloads
from trio_gossip._model.failures import DialFailure
from trio_gossip.transport import classify_dial_error
from trio_gossip_transports._tls import stream as tls_stream
from trio_gossip_transports._tls.errors import HandshakeError, TLSFault, handshake_error
from trio_gossip_transports._tls.handshake import perform_handshake

pytestmark = pytest.mark.usefixtures("autojump_clock")


@pytest.mark.parametrize(("accepted", "is_reset"), [(False, True), (True, False)])
async def test_only_a_cancelled_dial_is_reset_to_free_its_port(accepted, is_reset):
    inner = EagerStream()
    server, client = named("a")
    with trio.move_on_after(1):
        await perform_handshake(inner, server if accepted else client, accepted=accepted)
    assert (inner.is_closed, inner.was_reset) == (True, is_reset)


async def test_a_failed_dial_is_not_reset_so_that_its_alert_arrives():
    inner = EagerStream()
    inner.incoming.put_data(b"this is not TLS")
    _, client = named("a")
    with trio.fail_after(10), pytest.raises(HandshakeError):
        await perform_handshake(inner, client, accepted=False)
    assert inner.is_closed is True
    assert inner.was_reset is False


async def test_a_connection_that_only_tests_the_port_is_not_logged(pair, caplog):
    stream = await pair.inner[0].open_stream(pair.right.local_address)
    await stream.aclose()
    await trio.sleep(1)
    assert pair.right.statistics().accept_faults
    assert not caplog.records


@pytest.mark.parametrize(
    ("reason", "fault", "failure"),
    [
        ("UNEXPECTED_EOF_WHILE_READING", TLSFault.CLOSED, DialFailure.ENDED),
        ("DECRYPTION_FAILED_OR_BAD_RECORD_MAC", TLSFault.OTHER, DialFailure.OTHER),
    ],
)
async def test_a_cut_is_recognised_by_its_reason_as_on_python_3_11_2(reason, fault, failure):
    cause = ssl.SSLError(ssl.SSL_ERROR_SSL, reason)
    cause.reason = reason
    error = trio.BrokenResourceError()
    error.__cause__ = cause
    assert handshake_error(error).fault is fault
    assert classify_dial_error(error) is failure


@pytest.mark.long
async def test_a_connection_for_packets_is_not_also_accepted_as_a_stream(tls_group):
    a, b = tls_group.member("a"), tls_group.member("b")
    a.send_packet(b"hello", at("b"), "b")
    assert await received_payloads(b) == [b"hello"]
    with trio.move_on_after(1) as waiting:
        await b.accept_stream()
    assert waiting.cancelled_caught


@pytest.mark.long
async def test_a_reload_does_not_lose_the_packets_that_wait_for_a_dial(tls_group):
    a, b = tls_group.member("a"), tls_group.member("b")
    await trio.testing.wait_all_tasks_blocked()
    a.send_packet(b"hello", at("b"), "b")
    a.reload(*issued("a"))
    assert await received_payloads(b) == [b"hello"]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has TCP_USER_TIMEOUT")
@pytest.mark.parametrize(("platform", "milliseconds"), [("linux", 2500), ("darwin", 0)])
async def test_only_linux_gives_up_on_unacknowledged_data(monkeypatch, platform, milliseconds):
    monkeypatch.setattr(tls_stream, "sys", SimpleNamespace(platform=platform))
    async with trio.SocketStream(trio.socket.socket()) as inner:
        secured = trio.SSLStream(inner, named("a")[1])
        tls_stream.TLSStream(secured, ()).limit_silence(2.5)
        assert inner.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == milliseconds
